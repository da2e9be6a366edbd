# A small cluster with work for every plugin. test_odd_cluster.py changes these objects.
- {kind: Namespace, metadata: {name: default, labels: {team: a}}}
- kind: Node
  metadata: {name: n1, labels: {kubernetes.io/hostname: n1, zone: a, rank: "1"}}
  spec: {taints: [{key: k, value: v, effect: PreferNoSchedule}]}
  status: &node
    allocatable: {cpu: 4, memory: 4Gi, ephemeral-storage: 4Gi, pods: 20, a.b/gpu: 2}
    images: [{names: ["i:1"], sizeBytes: 500000000}]
- {kind: Node, metadata: {name: n2, labels: {kubernetes.io/hostname: n2, zone: b, rank: "2"}}, status: *node}
- kind: Pod
  metadata: {name: plain, labels: &labels {app: web}}
  spec:
    containers: &containers
      - name: c
        image: "i:1"
        resources: {requests: {cpu: 1, memory: 1Gi}, limits: {ephemeral-storage: 1Gi}}
    initContainers: [{name: side, image: i, restartPolicy: Always, resources: {limits: {a.b/gpu: 1, memory: 1Mi}}}]
    tolerations: [{key: k, value: v}]
- kind: Pod
  metadata: {name: choosy, labels: *labels}
  spec:
    containers: [{name: c, image: i, ports: [{containerPort: 80, hostPort: 80, hostIP: 10.0.0.1}]}]
    resources: {requests: {cpu: 1, memory: 1Gi}}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [&term {matchExpressions: [{key: rank, operator: Gt, values: ["0"]}]}]
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: *term}]
      podAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, podAffinityTerm: {labelSelector: &selector {matchLabels: *labels}, topologyKey: zone}}
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - {labelSelector: {matchLabels: {app: db}}, namespaceSelector: {matchLabels: {team: a}}, topologyKey: zone}
- kind: Pod
  metadata: {name: spread, labels: *labels}
  spec:
    containers: *containers
    topologySpreadConstraints:
      - {maxSkew: 1, minDomains: 2, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *selector}
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: *selector}
- kind: Pod
  metadata: {name: stateful, labels: {app: db}}
  spec: {containers: *containers, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}
- kind: PersistentVolumeClaim
  metadata: {name: data}
  spec: {accessModes: [ReadWriteOncePod], storageClassName: local, resources: {requests: {storage: 1Gi}}}
- kind: PersistentVolume
  metadata: {name: free}
  spec:
    accessModes: [ReadWriteOncePod]
    capacity: {storage: 1Gi}
    storageClassName: local
    local: {path: /d}
    nodeAffinity: {required: {nodeSelectorTerms: [*term]}}
- {kind: StorageClass, metadata: {name: local}, provisioner: knarr.dev/local-path, volumeBindingMode: WaitForFirstConsumer}
- {kind: Service, metadata: {name: web}, spec: {selector: *labels, ports: [{port: 80}]}}
- kind: PodDisruptionBudget
  metadata: {name: web}
  spec: {selector: *selector, maxUnavailable: 1}
  status: {disruptionsAllowed: 1}
