# Valid classes, whose fields mutations.py changes.
path: /apis/storage.k8s.io/v1/storageclasses
base: {metadata: {name: example}}
create: &examples
  class:
    provisioner: {try: [example.com/disk, Example.com/Disk]}
    parameters: {try: [{a: b}, {"": b}]}
    reclaimPolicy: {try: [Retain, Recycle]}
    mountOptions: [ro]
    allowVolumeExpansion: true
    volumeBindingMode: WaitForFirstConsumer
    allowedTopologies: [{matchLabelExpressions: [{key: {try: [zone, failure-domain.beta.kubernetes.io/zone]}, values: [a]}]}]
update: *examples
