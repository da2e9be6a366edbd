# What runs beside the example. `client` may reach the example's pods and `stranger` may not.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Mi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: client
  labels: {role: client}
spec:
  terminationGracePeriodSeconds: 120
  containers:
  - name: main
    image: knarr.dev/busybox:1
    command:
    - sh
    - -c
    - |
      trap 'echo term >>/data/shutdown; sleep 10; echo done >>/data/shutdown; exit' TERM
      httpd -f -p 8080 -h /data &
      wait
    lifecycle:
      preStop: {exec: {command: [sh, -c, 'echo prestop >>/data/shutdown']}}
    ports: [{containerPort: 8080, hostPort: 8080}]
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
---
apiVersion: v1
kind: Pod
metadata: {name: stranger}
spec:
  dnsPolicy: Default
  securityContext: {appArmorProfile: {type: Unconfined}}
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: knarr.dev/busybox:1, command: [sleep, "86400"]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: hello}
spec:
  podSelector: {matchLabels: {app: hello}}
  ingress:
  - from:
    - podSelector: {matchLabels: {role: client}}
    - ipBlock: {cidr: 10.0.2.0/24}
