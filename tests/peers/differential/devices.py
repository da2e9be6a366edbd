"""Taints, counters, shared capacity and allocations in the kinds of resource.k8s.io, which extend the table in
`cases`. Every taint has a time, because the server would add its own."""

from collections.abc import Iterator
from typing import Any

Object = dict[str, Any]

TIME = "2026-01-01T00:00:00Z"
SHARE = "abcdef01-0000-1000-8000-000000000000"
TAINT = {"key": "a.b/c", "value": "v", "effect": "None", "timeAdded": TIME}
BAD_TAINTS = [TAINT | {"key": "", "effect": ""}, TAINT | {"key": "a b", "value": "-", "effect": "Some"}]
COUNTERS = {"memory": {"value": "1Gi"}}
NODES = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]}
CONDITION = {"type": "Ready", "status": "True", "lastTransitionTime": TIME, "reason": "Done", "message": ""}
BINDING = {"bindingConditions": ["a"], "bindingFailureConditions": ["b"]}


def build(kind: str, spec: Object, **metadata: str) -> Object:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": "devices"} | metadata, "spec": spec}


def resource_slice(*listed: Object, **spec: Any) -> Object:
    nodes = {} if "perDeviceNodeSelection" in spec else {"allNodes": True}
    named = {"devices": [{"name": f"d{index}"} | each for index, each in enumerate(listed)]} if listed else {}
    pool = {"name": "p", "resourceSliceCount": 1}
    return build("ResourceSlice", {"driver": "a.b", "pool": pool} | nodes | named | spec)


def claim(exactly: Object | None = None, **more: Any) -> Object:
    requests = [{"name": "r", "exactly": {"deviceClassName": "c"} | (exactly or {})}]
    return build("ResourceClaim", {"devices": {"requests": requests} | more}, namespace="default")


def rule(**spec: Any) -> Object:
    return build("DeviceTaintRule", {"taint": TAINT} | spec)


def shared(**policy: Any) -> Object:
    return {"allowMultipleAllocations": True, "capacity": {"size": {"value": "10", "requestPolicy": policy}}}


def ranged(default: str, **bounds: str) -> Object:
    return shared(default=default, validRange=bounds)


SLICES = {
    "taints": resource_slice({"taints": [TAINT]}),
    "bad taints": resource_slice({"taints": BAD_TAINTS}, {"taints": [TAINT] * 17}),
    "many tainted": resource_slice({"taints": [TAINT]}, *[{}] * 64),
    "upper case": resource_slice(driver="A.b"),
    "counter sets": resource_slice(sharedCounters=[{"name": "s", "counters": COUNTERS}]),
    "bad counter sets": resource_slice(
        {}, sharedCounters=[{"name": ""}, *[{"name": "S", "counters": {"a.b": {"value": "1"}}}] * 2]
    ),
    "many counter sets": resource_slice(sharedCounters=[{"name": "s"}] * 9),
    "consumption": resource_slice({"consumesCounters": [{"counterSet": "s", "counters": COUNTERS}]}),
    "bad consumption": resource_slice(
        {"consumesCounters": [{"counterSet": "S", "counters": COUNTERS}] * 2},
        {"consumesCounters": [{}] * 3},
        {"consumesCounters": [{}, {"counterSet": "s", "counters": {f"c{n}": {"value": "1"} for n in range(33)}}]},
    ),
    "own nodes": resource_slice(
        {"nodeName": "n"}, {"nodeSelector": NODES}, {"allNodes": True}, perDeviceNodeSelection=True
    ),
    "bad own nodes": resource_slice(
        {"nodeName": "", "allNodes": False},
        {"nodeName": "N", "allNodes": True},
        {"nodeSelector": {}},
        perDeviceNodeSelection=True,
    ),
    "own nodes switched off": resource_slice({"nodeName": "n"}, perDeviceNodeSelection=False),
    "binding": resource_slice(BINDING | {"bindsToNode": True}),
    "bad binding": resource_slice(
        {"bindingConditions": ["a b", "c", "c"]},
        {"bindingFailureConditions": list("abcde")},
        BINDING | {"bindingConditions": ["b"]},
    ),
    "attribute names": resource_slice({"attributes": {name: {"int": 1} for name in ("", "/", "a_/b", "a/b/c")}}),
    "many attributes": resource_slice({"attributes": {f"a{n}": {"int": 1} for n in range(33)}}),
    "fields that are off": resource_slice({"attributes": {"a": {"int": 1, "ints": [1]}}}, skipNodeOperations=["*"]),
    "policies": resource_slice(
        shared(),
        shared(default="2", validValues=["1", "2"]),
        ranged("3", min="1", max="9", step="2"),
        ranged("1", min="500m", step="250m"),
    ),
    "bad policies": resource_slice(
        shared(default="1") | {"allowMultipleAllocations": False},
        shared(validValues=["1"]),
        shared(validRange={"min": "1"}),
        shared(validValues=["1"], validRange={"min": "1"}),
        shared(default="3", validValues=["1Ki", "1Ki", "500m", "500m"]),
        shared(default="1", validValues=[str(n) for n in range(11)]),
    ),
    "bad ranges": resource_slice(
        ranged("1", max="1"),
        ranged("12", min="13", max="11"),
        ranged("1", min="1", step="0"),
        ranged("2", min="1", max="9", step="10"),
        ranged("1", min="1u", step="1"),
        ranged("1", min="-1", step="1"),
        ranged("1", min="100m", step="200m"),
    ),
}
NAMES = ("a", "", "/", "A/b", "a/b-", "a" * 64 + "/" + "b" * 33, "a/b/c")
OTHERS = {
    "capacity": claim({"capacity": {"requests": {"size": "1"}}, "tolerations": [{"key": "a", "effect": "None"}]}),
    "distinct": claim(constraints=[{"distinctAttribute": "a/b"}]),
    "bad constraints": claim(constraints=[{}, *({"distinctAttribute": name} for name in NAMES)]),
    "drivers": claim(config=[{"opaque": {"driver": name, "parameters": {}}} for name in ("", "A", "_", "a" * 64)]),
    "rule": rule(deviceSelector={"driver": "a.b", "pool": "a/b", "device": "d"})
    | {"status": {"conditions": [CONDITION]}},
    "empty selector": rule(deviceSelector={"driver": "", "pool": "", "device": ""}, taint=BAD_TAINTS[0]),
    "bad selector": rule(deviceSelector={"driver": "_", "pool": "A", "device": "a.b"}, taint=BAD_TAINTS[1]),
    "long class name": build("DeviceClass", {}, name="a" * 254),
    **{
        f"resource name {name}": build("DeviceClass", {"extendedResourceName": name})
        for name in ("a.b/gpu", "gpu", "", "kubernetes.io/a", "requests.a/b", "a/b c")
    },
}


def device_cases() -> Iterator[tuple[str, Object]]:
    yield from (SLICES | OTHERS).items()


def device_updates() -> Iterator[tuple[str, Object, Object]]:
    yield "rule's value", rule(), {"spec__taint__value": "w", "status": {"conditions": [CONDITION]}}
    yield "rule's effect", rule(), {"spec__taint__effect": "Some"}
    yield "slice gets a taint", resource_slice({}), {"spec__devices__0__taints": [TAINT]}
    yield "slice gets bad taints", resource_slice({}), {"spec__devices__0__taints": BAD_TAINTS}


def device_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    device = {"driver": "a.b", "pool": "p", "device": "d", "shareID": SHARE}

    def allocated(*results: Object) -> Object:
        return {"allocation": {"devices": {"results": [{"request": "r"} | device | each for each in results]}}}

    one = allocated({})
    reported = one | {"devices": [device | {"conditions": [CONDITION], "networkData": {"ips": ["10.0.0.1/24"]}}]}
    bad_results = {"shareID": SHARE.upper(), "pool": "A//b", "driver": "_"}, {"tolerations": [{"effect": "Some"}]}
    addresses = {"ips": ["a", "a", "010.0.0.1/8", "1.1.1.1/33", "2001:DB8::1/64", "::ffff:1.2.3.4/120"]}
    for name, before, after in (
        ("empty allocation", {}, {"allocation": {}}),
        ("share", {}, allocated(BINDING | {"consumedCapacity": {"size": "1"}})),
        ("bad results", {}, allocated(*bad_results, {"bindingConditions": ["a"], "pool": "", "driver": ""})),
        ("other allocation", one, allocated({"device": "e"})),
        ("reported", one, reported),
        ("deallocated", reported, {"devices": reported["devices"]}),
        ("other share", one, one | {"devices": [device | {"shareID": "x"}]}),
        ("reported twice", one, one | {"devices": [device] * 2}),
        ("bad report", one, one | {"devices": [device | {"conditions": [{}], "networkData": addresses}]}),
        ("reserved twice", one, one | {"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}] * 2}),
    ):
        yield f"claim: {name}", claim(), before, after
    yield "rule's condition", rule(), {}, {"conditions": [CONDITION]}
    yield "rule's conditions", rule(), {}, {"conditions": [*[CONDITION] * 8, {}]}
