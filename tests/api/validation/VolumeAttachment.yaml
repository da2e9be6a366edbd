# Valid attachments, whose fields mutations.py changes.
path: /apis/storage.k8s.io/v1/volumeattachments
base:
  metadata: {name: example}
  spec: {attacher: csi.example, nodeName: n1}
create:
  volume: &volume
    spec: {attacher: csi.example, nodeName: n1, source: {persistentVolumeName: v}}
  inline volume:
    spec: {source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: csi.example, volumeHandle: h}, volumeMode: {try: [Filesystem, Block]}}}}
update:
  volume: *volume
status:
  attachment:
    fixed: {spec: {source: {persistentVolumeName: v}}}
    status: {attached: true, attachError: {message: m, errorCode: 1}}
