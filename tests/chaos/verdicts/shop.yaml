# A site that calls an API, which keeps its records in a StatefulSet.
apiVersion: v1
kind: Namespace
metadata:
  name: $NAME
  labels: {pod-security.kubernetes.io/enforce: baseline}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: runner}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: sesame}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {UPSTREAM: "db:5432", LOG_LEVEL: info}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: pages}
data: {index.html: welcome}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  replicas: 2
  strategy: {type: RollingUpdate}
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site, tier: front}}
    spec:
      serviceAccountName: runner
      dnsPolicy: ClusterFirst
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: site}}}
      volumes: [{name: html, configMap: {name: pages}}]
      containers:
        - name: main
          image: registry.test/app:1
          imagePullPolicy: IfNotPresent
          args: [relay]
          ports: [{name: http, containerPort: 8080, protocol: TCP}]
          env:
            - {name: PORT, value: "8080"}
            - {name: UPSTREAM, value: "api:80"}
            - {name: PAGE_FILE, value: /www/index.html}
          volumeMounts: [{name: html, mountPath: /www}]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
          livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
          resources: {requests: {cpu: 5m, memory: 16Mi}, limits: {memory: 64Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec:
  selector: {app: site}
  ports: [{name: web, port: 80, targetPort: http, protocol: TCP}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: keep-site}
spec: {minAvailable: 1, selector: {matchLabels: {app: site}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxSurge: 2, maxUnavailable: 0}}
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api, database: client}}
    spec:
      serviceAccountName: runner
      nodeSelector: {kubernetes.io/os: linux}
      securityContext: {runAsUser: 1000, runAsNonRoot: true}
      containers:
        - name: main
          image: registry.test/app:1
          command: [/app, relay]
          ports: [{containerPort: 9000}]
          envFrom: [{configMapRef: {name: settings}}]
          env:
            - {name: PORT, value: "9000"}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
          readinessProbe: {tcpSocket: {port: 9000}, periodSeconds: 2, timeoutSeconds: 10}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec:
  type: ClusterIP
  internalTrafficPolicy: Cluster
  selector: {app: api}
  ports: [{name: rest, port: 80, targetPort: 9000}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: keep-api}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: api}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node-1}
      containers:
        - name: main
          image: registry.test/app:1
          args: [store]
          ports: [{containerPort: 5432}]
          env:
            - {name: PORT, value: "5432"}
            - {name: LINGER, value: "0"}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
          volumeMounts: [{name: data, mountPath: /data}]
          readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 2, timeoutSeconds: 10}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{port: 5432}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: public}
spec:
  ingressClassName: traefik
  rules:
    - host: www.$NAME.test
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: site, port: {number: 80}}}}]
    - host: api.$NAME.test
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: api, port: {name: rest}}}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: default-deny}
spec: {podSelector: {}, policyTypes: [Ingress]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: allow-site}
spec:
  podSelector: {matchLabels: {tier: front}}
  ingress: [{ports: [{port: http}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: allow-api}
spec:
  podSelector: {matchLabels: {app: api}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector: {matchLabels: {tier: front}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: knarr-ingress}}
      ports: [{port: 9000, protocol: TCP}]
  egress:
    - to: [{podSelector: {matchLabels: {app: db}}}]
      ports: [{port: 5432}]
    - ports: [{port: 53, protocol: UDP}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: allow-db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {database: client}}}], ports: [{port: 5432}]}]
