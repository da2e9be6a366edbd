"""Cases for metadata, and for the rules that Kubernetes generates from the tags of its types."""

from collections.abc import Iterator

from tests.peers.differential.objects import DELETE, Object, change, deployment, simple

CLUSTER = {"name": "tagged"}
RUNTIME = simple("RuntimeClass", "node.k8s.io/v1", metadata=CLUSTER, handler="a")
PARENT = {"resource": "pods", "name": "a"}
ADDRESS = simple("IPAddress", "networking.k8s.io/v1", metadata={"name": "192.0.2.9"}, spec={"parentRef": PARENT})


def declarative() -> Iterator[tuple[str, Object]]:
    labels = {"a" * 64: "b" * 64, "a/b/c": "", "a" * 254 + "/b": ""}
    yield "long labels", change(simple("ConfigMap"), metadata__labels=labels)
    event = {"apiVersion": "v1", "kind": "Event", "name": "a", "uid": "1"}
    yield "owners", change(simple("ConfigMap"), metadata__ownerReferences=[{}, event, event | {"apiVersion": "a/b/c"}])
    for handler in ("", "a.b", "a" * 64):
        yield f"handler of {len(handler)}", change(RUNTIME, handler=handler)
    controller = change(deployment("ReplicationController"), apiVersion="v1", spec__selector=DELETE)
    yield "long name", change(controller, metadata__name="a" * 254)
    level = simple("PriorityLevelConfiguration", "flowcontrol.apiserver.k8s.io/v1", metadata=CLUSTER)
    specs: dict[str, Object] = {
        "no type": {},
        "no type but limited": {"limited": {"limitResponse": {"type": "Reject"}}},
        "unknown type with members": {"type": "A", "exempt": {}, "limited": {"limitResponse": {"type": "Reject"}}},
        "no response": {"type": "Limited", "limited": {}},
        "unknown response with queues": {"type": "Limited", "limited": {"limitResponse": {"type": "A", "queuing": {}}}},
    }
    for name, spec in specs.items():
        yield name, change(level, spec=spec)


def declarative_updates() -> Iterator[tuple[str, Object, Object]]:
    yield "handler gone", RUNTIME, {"handler": ""}
    yield "invalid handler", RUNTIME, {"handler": "A"}
    yield "parent gone", ADDRESS, {"spec": {}}
