# One export of the guest's NFS server, written through a claim and read through a volume of the pod.
apiVersion: v1
kind: Pod
metadata: {name: nfs-writer}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: knarr.dev/busybox:1, command: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}
  volumes: [{name: data, persistentVolumeClaim: {claimName: export}}]
---
apiVersion: v1
kind: Pod
metadata: {name: nfs-reader}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: knarr.dev/busybox:1, command: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}
  volumes: [{name: data, nfs: {server: 127.0.0.1, path: /srv/export, readOnly: true}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: export}
spec:
  accessModes: [ReadWriteMany]
  storageClassName: ""
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: export}
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  mountOptions: [noexec]
  nfs: {server: 127.0.0.1, path: /srv/export}
