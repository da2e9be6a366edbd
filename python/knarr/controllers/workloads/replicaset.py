"""ReplicaSet: keeps the requested number of pods running, created from its template. The code is in `_replicas`."""

from knarr.client.resources import REPLICA_SETS
from knarr.controllers.workloads._replicas import ReplicaReconciler

CONTROLLER = ReplicaReconciler(REPLICA_SETS).controller("replicaset", "replicaset-controller")
