"""ReplicationController: like a ReplicaSet, but its selector is a map of labels. The code is in `_replicas`.

Its ServiceAccount is named `replication-controller`, as in Kubernetes.
"""

from knarr.client.resources import REPLICATION_CONTROLLERS
from knarr.controllers.workloads._replicas import ReplicaReconciler

CONTROLLER = ReplicaReconciler(REPLICATION_CONTROLLERS, labels=True).controller(
    "replicationcontroller", "replication-controller"
)
