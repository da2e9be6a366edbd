# What the tests in the browser look at. The markup in it must be shown as text.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: guest, namespace: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations: {note: "<img src=x onerror=alert(1)>"}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: web
          image: knarr.dev/busybox:1
          command: [sh, -c, "echo listening; echo '<img src=x onerror=alert(1)>'; touch /tmp/log; exec tail -n +1 -f /tmp/log"]
---
apiVersion: v1
kind: Pod
metadata: {name: huge, namespace: shop}
spec:
  serviceAccountName: guest # the default one may not exist yet
  containers:
    - {name: c, image: "knarr.dev/busybox:1", resources: {requests: {cpu: "5000"}}}
---
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: shop}
stringData: {password: hunter2}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "<img src=x onerror=alert(1)>"}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
