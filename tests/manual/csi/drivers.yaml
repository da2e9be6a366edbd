# The node plugins, with the paths and mounts that the manifests of CSI drivers usually have.
# /var/lib/csi-test has the programs, and the mock driver's devices and log.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: io.kubernetes.storage.mock}
spec: {podInfoOnMount: true}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.cert-manager.io}
spec:
  attachRequired: false
  podInfoOnMount: true
  volumeLifecycleModes: [Ephemeral]
  tokenRequests: [{audience: issuer}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: mock}
provisioner: io.kubernetes.storage.mock
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: mock, namespace: kube-system}
spec:
  selector: {matchLabels: {app: mock}}
  template:
    metadata: {labels: {app: mock}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: driver
          image: knarr.dev/busybox:1
          command: [sh, -c, "while true; do /test/csi-mock /csi/csi.sock /test; sleep 0.2; done"]
          securityContext: {privileged: true}
          volumeMounts:
            - {name: test, mountPath: /test}
            - {name: socket, mountPath: /csi}
            - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: Bidirectional}
            - {name: plugins, mountPath: /var/lib/kubelet/plugins, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
        - name: registrar
          image: knarr.dev/busybox:1
          command: [/test/csi-node-driver-registrar]
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path=/var/lib/kubelet/plugins/mock/csi.sock]
          volumeMounts:
            - {name: test, mountPath: /test}
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: test, hostPath: {path: /var/lib/csi-test}}
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/mock, type: DirectoryOrCreate}}
        - {name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}
        - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: Directory}}
        - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
        - {name: dev, hostPath: {path: /dev}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: csi-lib, namespace: kube-system}
spec:
  selector: {matchLabels: {app: csi-lib}}
  template:
    metadata: {labels: {app: csi-lib}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: driver
          image: knarr.dev/busybox:1
          command: [/test/csi-lib, /csi/csi.sock, tmp]
          securityContext: {privileged: true}
          volumeMounts:
            - {name: test, mountPath: /test}
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
        - name: registrar
          image: knarr.dev/busybox:1
          command: [/test/csi-node-driver-registrar]
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path=/var/lib/kubelet/plugins/csi-lib/csi.sock]
          volumeMounts:
            - {name: test, mountPath: /test}
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: test, hostPath: {path: /var/lib/csi-test}}
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/csi-lib, type: DirectoryOrCreate}}
        - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
        - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
---
apiVersion: v1
kind: Secret
metadata: {name: stage, namespace: kube-system}
stringData: {password: secret}
