apiVersion: v1
kind: Pod
metadata: {name: tool, labels: {app: tool}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: knarr.dev/busybox:1
    command: [sh, -c, "for n in 1 2 3 4 5; do echo line $n; done; sleep 9999"]
    ports: [{containerPort: 8080}]
  - {name: side, image: knarr.dev/busybox:1, command: [sh, -c, "echo side; sleep 9999"]}
