# One object of each common kind, for the tests of the layout. Those named `api` are broken.
apiVersion: v1
kind: Namespace
metadata: {name: store}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: site, namespace: store}
data: {MODE: production, site.conf: "listen 8080;\nroot /srv/www;\n"}
---
apiVersion: v1
kind: Secret
metadata: {name: site, namespace: store}
stringData: {password: hunter2}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: api, namespace: store}
spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api, namespace: store}
spec:
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: config, configMap: {name: site}}]
      containers:
        - name: server
          image: knarr.dev/busybox:1
          command: [sh, -c, "echo waiting for the database to accept connections; exec sleep 3600"]
          ports: [{name: http, containerPort: 8080}]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: site, key: password}}}]
          resources: {requests: {cpu: 10m, memory: 16Mi}}
          volumeMounts: [{name: config, mountPath: /etc/site}]
          readinessProbe: {httpGet: {path: /healthz, port: http}}
---
apiVersion: v1
kind: Service
metadata: {name: api, namespace: store}
spec: {selector: {app: api}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: api, namespace: store}
spec:
  tls: [{hosts: [store.example.com], secretName: site}]
  rules:
    - host: store.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: api, port: {number: 80}}}}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: store}
spec:
  schedule: 0 3 * * *
  suspend: true
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: report, image: "knarr.dev/busybox:1", command: [echo, report sent]}]
