"""The built-in signers. Only their names are here, because importing `signers` loads OpenSSL."""

from typing import Final

CLIENT: Final = "kubernetes.io/kube-apiserver-client"
KUBELET_CLIENT: Final = "kubernetes.io/kube-apiserver-client-kubelet"
KUBELET_SERVING: Final = "kubernetes.io/kubelet-serving"
API_SERVING: Final = "kubernetes.io/kube-apiserver-serving"
SIGNERS_RULE: Final = {"apiGroups": ["certificates.k8s.io"], "resources": ["signers"]}
