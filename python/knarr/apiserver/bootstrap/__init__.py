"""The initial objects of a cluster: namespaces, priority classes, roles and bindings, the range of Services, the
Service default/kubernetes with its endpoints, and the ConfigMap with the CAs of clients and of the front proxy.

Whenever a master becomes the leader, it creates those that are missing. It also restores removed rules of roles and
removed subjects of bindings, unless the annotation rbac.authorization.kubernetes.io/autoupdate is "false". Source:
kube-apiserver's post-start hooks. The leader also recreates these objects if they are deleted (repair.py).
"""

from knarr.apiserver.bootstrap.objects import ensure, publish

__all__ = ["ensure", "publish"]
