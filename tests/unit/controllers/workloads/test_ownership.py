"""Goal: a workload adopts nothing once it is deleted, and objects of other namespaces cannot steer it. Method: each
controller over plain dicts, with a view that is behind the server."""

import pytest
from knarr.client.protocol import Object, Resource
from knarr.client.resources import DAEMON_SETS, DEPLOYMENTS, JOBS, NODES, PODS, REPLICA_SETS, STATEFUL_SETS
from knarr.controllers import load
from knarr.controllers.runtime.objects import controller_reference

from tests.unit.controllers.support import World, settle

LABELS = {"app": "web"}
TEMPLATE = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
SPEC = {"selector": {"matchLabels": LABELS}, "template": TEMPLATE, "replicas": 1, "parallelism": 1}
WORKLOADS = [
    ("replicaset", REPLICA_SETS, PODS),
    ("statefulset", STATEFUL_SETS, PODS),
    ("daemonset", DAEMON_SETS, PODS),
    ("job", JOBS, PODS),
    ("deployment", DEPLOYMENTS, REPLICA_SETS),
]
each_workload = pytest.mark.parametrize(("name", "resource", "dependents"), WORKLOADS, ids=[w[0] for w in WORKLOADS])


def world(name: str, resource: Resource) -> tuple[World, Object]:
    w = World(*(controller for controller in load() if controller.name == name))
    w.put(NODES, {"metadata": {"name": "n1"}})
    spec = SPEC | {"strategy": {"type": "Recreate"}}
    return w, w.put(resource, {"metadata": {"name": "web", "namespace": "a"}, "spec": spec})


def dependent(resource: Resource, namespace: str, **metadata: object) -> Object:
    spec = TEMPLATE["spec"] | {"nodeName": "n1"} if resource is PODS else SPEC
    return {"metadata": {"name": "web-0", "namespace": namespace, "labels": LABELS, **metadata}, "spec": spec}


@each_workload
@pytest.mark.parametrize("fate", ["lives", "gone", "deleting", "replaced"])
def test_only_an_owner_that_the_server_confirms_adopts(
    name: str, resource: Resource, dependents: Resource, fate: str
) -> None:
    w, owner = world(name, resource)
    w.stalled.add(resource)
    if fate == "gone":
        w.remove(resource, "a", "web")
    elif fate != "lives":
        change = {"uid": "new"} if fate == "replaced" else {"deletionTimestamp": "2026-01-01T00:00:00Z"}
        w.put(resource, owner | {"metadata": owner["metadata"] | change})
    w.put(dependents, dependent(dependents, "a"))
    writes = [(write.verb, write.resource, write.name) for write in w.plan(name, "a/web").writes]
    if fate == "lives":
        assert ("patch", dependents, "web-0") in writes
    else:  # nor does it replace what a deletion with the policy Orphan has just released
        assert writes == []


@each_workload
@pytest.mark.parametrize("labels", [LABELS, {}])
def test_an_object_in_another_namespace_that_names_the_owner_changes_nothing(
    name: str, resource: Resource, dependents: Resource, labels: dict[str, str]
) -> None:
    w, owner = world(name, resource)
    settle(w)
    reference = controller_reference(resource, "web", owner["metadata"]["uid"])
    w.put(dependents, dependent(dependents, "b", ownerReferences=[reference], labels=labels))
    assert w.plan(name, "a/web").writes == []
