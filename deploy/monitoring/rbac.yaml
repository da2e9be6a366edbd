# What prometheus.yaml needs. It has no access to nodes/proxy, which would also allow running commands in pods.
apiVersion: v1
kind: Namespace
metadata:
  name: knarr-monitoring
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: knarr-monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: knarr-monitoring}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  - {nonResourceURLs: [/metrics, /metrics/slis], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: knarr-monitoring}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: knarr-monitoring}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: knarr-monitoring}]
---
# The masters are the endpoints of the Service default/kubernetes. To discover them, Prometheus also watches pods and Services.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: knarr-monitoring, namespace: default}
rules:
  - {apiGroups: [""], resources: [endpoints, services, pods], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: knarr-monitoring, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: knarr-monitoring}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: knarr-monitoring}]
