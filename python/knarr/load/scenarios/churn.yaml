about: Pods come and go behind one Service, each for five seconds.
nodes: 20
place_all_pods: false
rate: 20
duration: 30
steps:
  - create:
      count: 1
      object:
        apiVersion: v1
        kind: Service
        metadata: {name: web}
        spec: {selector: {app: web}, ports: [{port: 80}]}
  - churn:
      lifetime: 5
      object:
        apiVersion: v1
        kind: Pod
        metadata: {name: pod, labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: pause, image: "registry.k8s.io/pause:3.10"}]
