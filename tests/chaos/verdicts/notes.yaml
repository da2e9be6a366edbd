# One pod with a claim and a published port.
apiVersion: v1
kind: Namespace
metadata: {name: $NAME}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {directory: /srv/notes}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      volumes: [{name: store, persistentVolumeClaim: {claimName: files}}]
      containers:
        - name: main
          image: registry.test/app:1
          args: [store]
          ports: [{containerPort: 3000}]
          env:
            - {name: PORT, value: "3000"}
            - {name: LINGER, value: "0"}
            - {name: DATA_DIR, valueFrom: {configMapKeyRef: {name: settings, key: directory}}}
          volumeMounts: [{name: store, mountPath: /srv/notes, subPath: current, readOnly: false}]
          readinessProbe: {httpGet: {path: /healthz, port: 3000}, periodSeconds: 2, timeoutSeconds: 10}
---
apiVersion: v1
kind: Service
metadata: {name: notes}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Cluster
  loadBalancerSourceRanges: [10.213.0.0/16]
  selector: {app: notes}
  ports: [{name: web, port: $PORT, targetPort: 3000, protocol: TCP}]
