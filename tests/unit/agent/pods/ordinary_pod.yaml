# A pod that uses most of what the agent reads. test_odd_pods.py changes it.
kind: Pod
metadata: {name: p, labels: {app: web}, annotations: {a: b}}
spec:
  hostname: h
  subdomain: s
  activeDeadlineSeconds: 600
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  hostAliases: [{ip: 10.0.0.1, hostnames: [a]}]
  dnsConfig: {nameservers: [10.0.0.1], searches: [a], options: [{name: ndots, value: "1"}]}
  readinessGates: [{conditionType: a/b}]
  imagePullSecrets: [{name: s}]
  tolerations: [{operator: Exists}]
  securityContext:
    runAsUser: 1
    supplementalGroups: [1]
    seccompProfile: {type: RuntimeDefault}
    sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]
  initContainers:
    - {name: side, image: i, restartPolicy: Always, resources: {limits: {cpu: 1m, memory: 1Mi}}}
  containers:
    - name: c
      image: i
      command: [$(A)]
      ports: [{name: http, containerPort: 80}]
      resources: {requests: {cpu: 1m, memory: 1Mi}, limits: {cpu: 1, memory: 1Gi, ephemeral-storage: 1Gi}}
      securityContext: {runAsGroup: 1, capabilities: {drop: [ALL]}}
      envFrom: [{prefix: M, configMapRef: {name: m}}, {secretRef: {name: s}}]
      env:
        - {name: A, value: a}
        - {name: B, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: C, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
        - {name: D, valueFrom: {secretKeyRef: {name: s, key: a}}}
      startupProbe: {exec: {command: [$(A)]}}
      readinessProbe: {httpGet: {port: http, path: /, httpHeaders: [{name: A, value: a}]}}
      livenessProbe: {grpc: {port: 80}}
      lifecycle: {postStart: {exec: {command: [a]}}, preStop: {httpGet: {port: 80}}}
      volumeMounts:
        - {name: files, mountPath: /a}
        - {name: scratch, mountPath: /a/b, subPathExpr: $(A)}
        - {name: all, mountPath: /c, readOnly: true}
  volumes:
    - {name: scratch, emptyDir: {sizeLimit: 1Gi}}
    - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
    - {name: files, configMap: {name: m, items: [{key: a, path: x/y, mode: 256}]}}
    - name: all
      projected:
        sources:
          - secret: {name: s}
          - serviceAccountToken: {path: token}
          - downwardAPI:
              items:
                - {path: labels, fieldRef: {fieldPath: metadata.labels}}
                - {path: cpu, resourceFieldRef: {containerName: c, resource: limits.cpu}}
