# Valid volumes, whose fields mutations.py changes.
path: /api/v1/persistentvolumes
base:
  metadata: {name: example}
  spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce]}
shared:
  - &secret {name: s, namespace: a}
  - &iqn {try: ["iqn.2026-01.example:a", iqn.2026, eui.0123456789abcdef, naa.0]}
create:
  local: &local
    metadata: {annotations: {try: [{a: b}, {volume.beta.kubernetes.io/storage-class: a}, {volume.beta.kubernetes.io/mount-options: ro}]}}
    spec:
      capacity: {storage: 1Gi}
      accessModes: {try: [[ReadWriteOnce], [ReadWriteOnce, ReadWriteOncePod]]}
      local: {path: /a}
      claimRef: {name: c}
      volumeMode: {try: [Filesystem, Block]}
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: {try: [beta.kubernetes.io/os, kubernetes.io/os, kubernetes.io/arch]}, operator: In, values: [linux]}]}]}}
  recycled:
    spec: {hostPath: {path: {try: [/a, /, //, /./]}}, persistentVolumeReclaimPolicy: Recycle}
  csi: &csi
    spec:
      volumeAttributesClassName: fast
      csi: {driver: csi.example, volumeHandle: h, controllerPublishSecretRef: *secret, nodeStageSecretRef: *secret, nodePublishSecretRef: *secret, controllerExpandSecretRef: *secret, nodeExpandSecretRef: *secret}
  nfs: {metadata: {annotations: {volume.beta.kubernetes.io/mount-options: ro}}, spec: {nfs: {server: s, path: /a}}}
  iscsi: {spec: {iscsi: {targetPortal: {try: ["192.0.2.1:3260", LONG]}, iqn: *iqn, lun: 1, chapAuthDiscovery: true, secretRef: *secret, initiatorName: *iqn}}}
  gcePersistentDisk: {spec: {gcePersistentDisk: {pdName: d}}}
  awsElasticBlockStore: {spec: {awsElasticBlockStore: {volumeID: d}}}
  glusterfs: {spec: {glusterfs: {endpoints: e, path: p}}}
  rbd: {spec: {rbd: {monitors: [m], image: i}}}
  flexVolume: {spec: {flexVolume: {driver: d, options: {try: [{a: b}, {k8s.io/a: b}]}}}}
  cinder: {spec: {cinder: {volumeID: d}}}
  cephfs: {spec: {cephfs: {monitors: [m]}}}
  flocker: {spec: {flocker: {datasetUUID: d}}}
  fc: {spec: {fc: {wwids: [w]}}}
  azureFile: {spec: {azureFile: {secretName: s, shareName: s}}}
  azureDisk: {spec: {azureDisk: {diskName: d, diskURI: /subscriptions/a, kind: Managed}}}
  vsphereVolume: {spec: {vsphereVolume: {volumePath: p}}}
  quobyte: {spec: {quobyte: {registry: "a:1", volume: v}}}
  photonPersistentDisk: {spec: {photonPersistentDisk: {pdID: d}}}
  portworxVolume: {spec: {portworxVolume: {volumeID: d}}}
  scaleIO: {spec: {scaleIO: {gateway: g, system: s, volumeName: v, secretRef: *secret}}}
  storageos: {spec: {storageos: {volumeName: v}}}
update:
  local: *local
  csi: *csi
  csi without secrets:
    spec: {csi: {try: [{driver: csi.example, volumeHandle: h}, {driver: csi.example, volumeHandle: h, controllerExpandSecretRef: *secret}, {driver: csi.example, volumeHandle: h, nodeExpandSecretRef: *secret}]}}
status:
  volume:
    fixed: {spec: {hostPath: {path: /a}}}
    status: {phase: Available}
