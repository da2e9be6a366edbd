# What differs between a pod and a template.
path: /api/v1/namespaces/{namespace}/podtemplates
base:
  metadata: {name: example}
  template: {spec: {containers: [{name: c, image: "web:1"}]}}
create:
  template:
    template:
      metadata:
        labels: {app: a}
        annotations:
          seccomp.security.alpha.kubernetes.io/pod: runtime/default
          container.apparmor.security.beta.kubernetes.io/c: {try: [runtime/default, unconfined]}
      spec:
        volumes: [{name: a, image: {reference: "model:1"}}]
        hostNetwork: true
        serviceAccountName: a
        serviceAccount: a
        overhead: {cpu: "1", memory: 1Mi}
        securityContext: {seccompProfile: {type: {try: [RuntimeDefault, Unconfined]}}, appArmorProfile: {type: RuntimeDefault}}
        containers: [{image: {try: ["web:1", " web"]}, ports: [{containerPort: 80, hostPort: 80}], resources: {limits: {cpu: "1"}}}]
