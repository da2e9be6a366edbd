"""Pods and ResourceClaims for the tests of the device controllers. A real server accepts them too."""

from typing import Any

from knarr.client.protocol import Object
from knarr.client.resources import PODS, RESOURCE_CLAIMS
from knarr.conventions.resource_claims import FINALIZER

from tests.peers.differential.devices import build, claim
from tests.unit.controllers.support import World

NAMED = {"name": "gpu", "resourceClaimName": "devices"}
GENERATED = {"name": "gpu", "resourceClaimTemplateName": "devices"}


def pod(*entries: Object, name: str = "web", **spec: Any) -> Object:
    spec |= {"containers": [{"name": "c", "image": "i"}], "resourceClaims": list(entries)}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": name}, "spec": spec}


def template(**metadata: Any) -> Object:
    return build("ResourceClaimTemplate", {"metadata": metadata, "spec": claim()["spec"]}, namespace="default")


def consumer(stored_pod: Object) -> Object:
    return {"resource": "pods", "name": stored_pod["metadata"]["name"], "uid": stored_pod["metadata"]["uid"]}


def allocated(item: Object, *pods: Object, **result: Any) -> Object:
    """The claim as the scheduler leaves it."""
    results = [{"request": "r", "driver": "a.b", "pool": "p", "device": "d0"} | result]
    status = {"allocation": {"devices": {"results": results}}, "reservedFor": [consumer(each) for each in pods]}
    return item | {"metadata": item["metadata"] | {"finalizers": [FINALIZER]}, "status": status}


def owned_by(item: Object, stored_pod: Object) -> Object:
    metadata = stored_pod["metadata"]
    owner = {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"], "controller": True}
    return item | {"metadata": item["metadata"] | {"ownerReferences": [owner]}}


def run_pod(w: World, **result: Any) -> Object:
    """Add a pod that has a node, and its reserved claim."""
    stored = w.put(PODS, pod(NAMED, nodeName="n1"))
    w.put(RESOURCE_CLAIMS, allocated(claim(), stored, **result))
    w.settle()
    return stored


def run_pod_with_extended_resource(w: World) -> Object:
    status = {"extendedResourceClaimStatus": {"resourceClaimName": "devices"}}
    stored = w.put(PODS, pod(nodeName="n1") | {"status": status})
    w.put(RESOURCE_CLAIMS, allocated(owned_by(claim(), stored), stored))
    w.settle()
    return stored
