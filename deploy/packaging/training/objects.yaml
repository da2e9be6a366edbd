about: Pods and custom objects are written, watched and listed, while nodes renew their Leases often.
nodes: 400
renewal: 1
count: 2000
rate: 200
duration: 4
steps:
  - watch: {kind: pods, scope: cluster, count: 20}
  - create:
      object:
        apiVersion: v1
        kind: Pod
        metadata: {name: web, labels: {app: web, track: track-$N}, annotations: {example.com/owner: shop}}
        spec:
          terminationGracePeriodSeconds: 1
          containers:
            - name: web
              image: "web:1"
              ports: [{containerPort: 8080}]
              env: [{name: MODE, value: fast}, {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
              resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 128Mi}}
              readinessProbe: {httpGet: {path: /ready, port: 8080}}
  - wait: {of: web}
  - list: {kind: pods, scope: namespace, rate: 5}
  - create:
      object:
        apiVersion: training.knarr.dev/v1
        kind: Queue
        metadata: {name: orders}
        spec: {topic: orders-$N, consumers: [{name: billing, weight: 2}, {name: shipping, weight: 1}]}
  - delete: {of: orders}
  - delete: {of: web}
  - wait: {of: web, until: gone}
