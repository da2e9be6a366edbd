about: Fill the nodes with pods at a steady rate, then read and delete them.
nodes: 20
place_all_pods: false
count: 500
rate: 50
duration: 10
steps:
  - create:
      object:
        apiVersion: v1
        kind: Pod
        metadata: {name: pod}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: pause, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: 10m, memory: 10Mi}}}]
  - wait: {of: pod}
  - list: {kind: pods, scope: namespace, rate: 5}
  - delete: {of: pod}
  - wait: {of: pod, until: gone}
