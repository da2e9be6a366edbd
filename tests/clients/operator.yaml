# An operator as projects ship one: a CRD with a conversion webhook, admission webhooks, RBAC and every kind of workload.
# Nothing serves the webhooks on hollow nodes. They apply only to Berths outside the operator's namespace.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: berths.harbor.example}
spec:
  group: harbor.example
  scope: Namespaced
  names: {plural: berths, kind: Berth}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {service: {namespace: harbor, name: operator, path: /convert}}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {meters: {type: integer}}}}}}
  - name: v1beta1
    served: true
    storage: false
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {feet: {type: integer}}}}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: harbor}
webhooks:
- name: berths.harbor.example
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: harbor, name: operator, path: /validating}}
  namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [harbor]}]}
  rules: [{apiGroups: [harbor.example], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [berths]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: harbor}
webhooks:
- name: berths.harbor.example
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: harbor, name: operator, path: /mutating}}
  namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [harbor]}]}
  rules: [{apiGroups: [harbor.example], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [berths]}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: harbor}
rules: [{apiGroups: [harbor.example], resources: [berths], verbs: [get, list, watch, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: harbor}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: harbor}
subjects: [{kind: ServiceAccount, name: operator, namespace: harbor}]
---
apiVersion: v1
kind: Service
metadata: {name: operator}
spec: {selector: {app: operator}, ports: [{port: 443, targetPort: 9443}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  replicas: 2
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec: {serviceAccountName: operator, containers: [{name: operator, image: harbor.example/operator:1}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  replicas: 2
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec: {containers: [{name: ledger, image: harbor.example/ledger:1}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pilot}
spec:
  selector: {matchLabels: {app: pilot}}
  template:
    metadata: {labels: {app: pilot}}
    spec: {containers: [{name: pilot, image: harbor.example/pilot:1}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: certificates}
spec:
  template:
    metadata: {annotations: {knarr.dev/exit-code: "0", knarr.dev/exit-after: "0.1"}}
    spec: {restartPolicy: Never, containers: [{name: certificates, image: harbor.example/certificates:1}]}
---
apiVersion: harbor.example/v1
kind: Berth
metadata: {name: a}
spec: {meters: 30}
