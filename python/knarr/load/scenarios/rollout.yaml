about: Deployments are created, scaled up, rolled out and deleted.
nodes: 20
place_all_pods: false
count: 20
rate: 10
steps:
  - create:
      object:
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: web}
        spec:
          replicas: 3
          selector: {matchLabels: {app: web-$N}}
          template:
            metadata: {labels: {app: web-$N}}
            spec:
              terminationGracePeriodSeconds: 1
              containers: [{name: pause, image: "registry.k8s.io/pause:3.10"}]
  - wait: {of: web}
  - scale: {of: web, replicas: 6}
  - wait: {of: web}
  - rollout: {of: web}
  - wait: {of: web}
  - delete: {of: web}
  - wait: {of: web, until: gone}
