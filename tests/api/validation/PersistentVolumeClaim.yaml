# Valid claims, whose fields mutations.py changes.
path: /api/v1/namespaces/{namespace}/persistentvolumeclaims
base:
  metadata: {name: example}
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
create:
  claim: &claim
    spec:
      accessModes: {try: [[ReadWriteOnce], [ReadWriteOnce, ReadWriteOncePod]]}
      resources: {requests: {storage: {try: [2Gi, 1500Mi, 3Gi]}}, limits: {storage: 4Gi}}
      selector: {matchLabels: {a: b}}
      storageClassName: growing
      volumeAttributesClassName: {try: [fast, ""]}
      volumeMode: {try: [Filesystem, Block]}
  old class: &annotated
    metadata: {annotations: {volume.beta.kubernetes.io/storage-class: other}}
    spec: {accessModes: [ReadWriteOnce]}
  data source:
    fixed: {spec: {storageClassName: ""}}
    spec: {dataSource: {apiGroup: snapshot.storage.k8s.io, kind: {try: [VolumeSnapshot, PersistentVolumeClaim]}, name: s}}
  data source reference:
    fixed: {spec: {storageClassName: ""}}
    spec: {dataSourceRef: {apiGroup: example.com, kind: Backup, name: b}, dataSource: {apiGroup: example.com, kind: Backup, name: b}}
update:
  old class: *annotated
  pending: *claim
  bound:
    <<: *claim
    fixed: {spec: {volumeName: v}, status: {phase: Bound, capacity: {storage: 1Gi}, currentVolumeAttributesClassName: fast}}
status:
  claim:
    fixed: {spec: {storageClassName: ""}}
    status:
      phase: Bound
      capacity: {storage: 1Gi}
      allocatedResources: {try: [{storage: 1Gi}, {example.com/a: "1"}]}
      allocatedResourceStatuses: {storage: NodeResizePending}
      conditions: [{type: Resizing, status: "True"}]
      modifyVolumeStatus: {status: Pending}
