{{- range $step := list "pre-install" "post-install" "pre-upgrade" "post-upgrade" "pre-rollback" "post-rollback" "test" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $step }}
  annotations:
    helm.sh/hook: {{ $step }}
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  template:
    metadata:
      annotations: {knarr.dev/exit-code: "0", knarr.dev/exit-after: "0.1"}
    spec:
      restartPolicy: Never
      containers: [{name: hook, image: {{ $.Values.image | quote }}}]
{{- end }}
