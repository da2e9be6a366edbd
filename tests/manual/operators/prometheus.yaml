apiVersion: v1
kind: ServiceAccount
metadata: {name: scraper}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: NAMESPACE}
rules:
  - {nonResourceURLs: [/metrics], verbs: [get]}
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  - {apiGroups: [""], resources: [endpoints, pods, services], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: NAMESPACE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: NAMESPACE}
subjects: [{kind: ServiceAccount, namespace: NAMESPACE, name: scraper}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: cluster}
spec:
  namespaceSelector: {matchNames: [default, kube-system]}
  selector: {}
  endpoints:
    - port: https
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig: {serverName: kubernetes, caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    - port: https-metrics
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig: {insecureSkipVerify: true}
---
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: main}
spec:
  image: IMAGE
  version: vVERSION
  serviceAccountName: scraper
  serviceMonitorSelector: {}
  scrapeInterval: 5s
  securityContext: {fsGroup: 65534}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  storage:
    volumeClaimTemplate:
      spec: {resources: {requests: {storage: 1Gi}}}
