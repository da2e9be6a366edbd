"""Valid and invalid objects of kinds that mostly contain data: for networks, storage, devices, and the limits of a
namespace. They extend the table in `cases`.

Each kind has a valid object, and changes that result in another valid one, or make it invalid in one place. `__`
separates the parts of a path.
"""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]
Changes = dict[str, Object]

LONG = "x" * 70
SERVICE = {"service": {"name": "web", "port": {"number": 80}}}
NET, STORE, DEVICE = "networking.k8s.io/v1", "storage.k8s.io/v1", "resource.k8s.io/v1"


def path(**more: Any) -> Object:
    """The spec of an Ingress with one path."""
    return {
        "rules": [{"host": "a.b", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": SERVICE} | more]}}]
    }


def backend(**more: Any) -> Object:
    return {"defaultBackend": more}


def port(**more: Any) -> Object:
    return backend(service={"name": "web", "port": more})


def parameters(**more: Any) -> Object:
    return {"controller": "a.io/b", "parameters": {"kind": "K", "name": "n"} | more}


INGRESS: Changes = {
    "plain": {"spec": path()},
    "default backend": {"spec": backend(**SERVICE)},
    "nothing": {"spec": {}},
    "both backends": {"spec": backend(resource={"kind": "K", "name": "n"}, **SERVICE)},
    "no backend": {"spec": backend()},
    "resource": {"spec": backend(resource={"apiGroup": "a.b", "kind": "K", "name": "n"})},
    "resource names": {"spec": backend(resource={"apiGroup": "A", "kind": "a/b", "name": ""})},
    "port name": {"spec": port(name="http")},
    "both ports": {"spec": port(name="http", number=80)},
    "no port": {"spec": port()},
    "bad port name": {"spec": port(name="-")},
    "bad port number": {"spec": port(number=70000)},
    "service name": {"spec": backend(service={"name": "1", "port": {"number": 80}})},
    "no service name": {"spec": backend(service={"port": {"number": 80}})},
    "no path type": {"spec": {"rules": [{"http": {"paths": [{"path": "/", "backend": SERVICE}]}}]}},
    "path type": {"spec": path(pathType="Some")},
    "exact without path": {"spec": path(pathType="Exact", path="")},
    "relative path": {"spec": path(path="a")},
    "relative specific path": {"spec": path(path="a", pathType="ImplementationSpecific")},
    "specific without path": {"spec": path(path="", pathType="ImplementationSpecific")},
    "path parts": {"spec": path(path="/a//b/./c/../%2f/..")},
    "path end": {"spec": path(path="/a/.")},
    "no paths": {"spec": {"rules": [{"http": {"paths": []}}]}},
    "host": {"spec": {"rules": [{"host": "A_b"}]}},
    "host is address": {"spec": {"rules": [{"host": "1.2.3.4"}]}},
    "wildcard": {"spec": {"rules": [{"host": "*.a.b"}, {"host": "a.*.b"}]}},
    "tls": {"spec": path() | {"tls": [{"hosts": ["a.b", "*.a", "*a", ""], "secretName": "S"}]}},
    "class": {"spec": path() | {"ingressClassName": "A"}},
    "old class": {"spec": path(), "metadata__annotations": {"kubernetes.io/ingress.class": "a"}},
    "two classes": {
        "spec": path() | {"ingressClassName": "b"},
        "metadata__annotations": {"kubernetes.io/ingress.class": "a"},
    },
}
INGRESS_CLASS: Changes = {
    "plain": {"spec": {"controller": "acme.io/foo"}},
    "no controller": {"spec": {}},
    "no domain": {"spec": {"controller": "foo"}},
    "bad domain": {"spec": {"controller": "A/b"}},
    "bad path": {"spec": {"controller": "a/b?"}},
    "long": {"spec": {"controller": "a/" + "b" * 249}},
    "parameters": {"spec": parameters(apiGroup="a.b")},
    "scope": {"spec": parameters(scope="Some")},
    "namespaced": {"spec": parameters(scope="Namespace", namespace="default")},
    "no namespace": {"spec": parameters(scope="Namespace")},
    "bad namespace": {"spec": parameters(scope="Namespace", namespace="A")},
    "cluster with namespace": {"spec": parameters(scope="Cluster", namespace="a")},
    "no kind": {"spec": parameters(kind="", name="a/b", apiGroup="")},
}
ADDRESS: Changes = {
    "plain": {},
    "not an address": {"metadata__name": "a"},
    "not canonical": {"metadata__name": "2001:db8:0::1"},
    "no parent": {"spec": {}},
    "empty parent": {"spec__parentRef": {}},
    "parent names": {"spec__parentRef": {"group": "A", "resource": "a/b", "name": "a%b", "namespace": ".."}},
}
RANGE: Changes = {
    "plain": {},
    "none": {"spec": {}},
    "three": {"spec__cidrs": ["10.0.0.0/24", "10.1.0.0/24", "fd00::/64"]},
    "both": {"spec__cidrs": ["10.0.0.0/24", "fd00::/64"]},
    "same family": {"spec__cidrs": ["10.0.0.0/24", "10.1.0.0/24"]},
    "bad": {"spec__cidrs": ["10.0.0.0"]},
    "bits": {"spec__cidrs": ["10.0.0.1/24"]},
    "zeros": {"spec__cidrs": ["10.0.0.0/024"]},
    "not canonical": {"spec__cidrs": ["fd00:0::/64"]},
}
RUNTIME: Changes = {
    "plain": {},
    "no handler": {"handler": ""},
    "handler": {"handler": "A"},
    "overhead": {"overhead": {"podFixed": {"cpu": "250m", "memory": "120Mi"}}},
    "bad overhead": {"overhead": {"podFixed": {"cpu": "-1", "foo": "1", "a/b": "1.5"}}},
    "scheduling": {"scheduling": {"nodeSelector": {"a": "b"}, "tolerations": [{"key": "a", "operator": "Exists"}]}},
    "bad selector": {"scheduling": {"nodeSelector": {"a b": "b", "c": "d e"}}},
    "old label": {"scheduling": {"nodeSelector": {"beta.kubernetes.io/os": "linux"}}},
    "bad toleration": {"scheduling": {"tolerations": [{"operator": "Equal"}, {"key": "a b", "effect": "Some"}]}},
    "same tolerations": {"scheduling": {"tolerations": [{"key": "a"}, {"key": "a"}]}},
}
TEMPLATE: Changes = {
    "plain": {},
    "no containers": {"template__spec__containers": []},
    "labels": {"template__metadata": {"labels": {"a b": "c"}}},
    "old label": {"template__spec__nodeSelector": {"beta.kubernetes.io/os": "linux"}},
}


def limits(**item: Any) -> Object:
    return {"spec__limits": [{"type": "Container"} | item]}


LIMITS: Changes = {
    "plain": limits(max={"cpu": "2"}, min={"cpu": "100m"}, default={"memory": "1Gi"}),
    "type": limits(type="Some"),
    "type name": limits(type="a b"),
    "own type": limits(type="a.b/c", max={"a.b/d": "1"}),
    "twice": {"spec__limits": [{"type": "Pod"}, {"type": "Pod"}]},
    "resource": limits(max={"pods": "1", "a b": "1", "storage": "1"}),
    "pod defaults": limits(type="Pod", default={"cpu": "1"}, defaultRequest={"cpu": "1"}),
    "claim": limits(type="PersistentVolumeClaim", max={"storage": "1Gi"}),
    "claim without storage": limits(type="PersistentVolumeClaim"),
    "min over max": limits(type="Pod", min={"cpu": "2"}, max={"cpu": "1"}),
    "request under min": limits(min={"cpu": "2"}, max={"cpu": "3"}, defaultRequest={"cpu": "1"}),
    "request over max": limits(max={"cpu": "3"}, defaultRequest={"cpu": "4"}),
    "request over limit": limits(default={"cpu": "1"}, defaultRequest={"cpu": "2"}),
    "limit under min": limits(min={"cpu": "2"}, default={"cpu": "1"}, defaultRequest={"cpu": "1"}),
    "limit over max": limits(max={"cpu": "2"}, default={"cpu": "3"}),
    "ratio": limits(maxLimitRequestRatio={"cpu": "2"}, max={"cpu": "2"}, min={"cpu": "1"}),
    "small ratio": limits(maxLimitRequestRatio={"cpu": "500m"}),
    "large ratio": limits(maxLimitRequestRatio={"cpu": "3"}, max={"cpu": "2"}, min={"cpu": "1"}),
    "device": limits(default={"a.b/gpu": "2"}, defaultRequest={"a.b/gpu": "1"}),
}


def scopes(*expressions: Object, **spec: Any) -> Object:
    return {"spec": {"hard": {"pods": "1"}, "scopeSelector": {"matchExpressions": list(expressions)}} | spec}


QUOTA: Changes = {
    "plain": {},
    "status": {"status": {"hard": {"pods": "1"}}},
    "names": {"spec__hard": {"cpu": "1", "limits.memory": "1Gi", "requests.a.b/gpu": "1", "count/jobs.batch": "2"}},
    "bad names": {"spec__hard": {"storage": "1", "foo": "1", "a b": "1"}},
    "amounts": {"spec__hard": {"pods": "1.5", "cpu": "-1", "services.nodeports": "500m"}},
    "scopes": {"spec": {"hard": {"pods": "1"}, "scopes": ["BestEffort", "Terminating"]}},
    "bad scope": {"spec__scopes": ["Some"]},
    "scope of others": {"spec": {"hard": {"services": "1"}, "scopes": ["BestEffort"]}},
    "opposite scopes": {"spec__scopes": ["BestEffort", "NotBestEffort"]},
    "selector": scopes({"scopeName": "PriorityClass", "operator": "In", "values": ["high"]}),
    "selector without values": scopes({"scopeName": "PriorityClass", "operator": "In"}),
    "selector with values": scopes({"scopeName": "PriorityClass", "operator": "Exists", "values": ["high"]}),
    "selector operator": scopes({"scopeName": "PriorityClass", "operator": "Some"}),
    "selector scope": scopes({"scopeName": "Some", "operator": "Exists"}),
    "selector exists": scopes({"scopeName": "Terminating", "operator": "In", "values": ["a"]}),
    "selector of others": scopes({"scopeName": "Terminating", "operator": "Exists"}, hard={"services": "1"}),
    "opposite selectors": scopes(
        {"scopeName": "Terminating", "operator": "Exists"}, {"scopeName": "NotTerminating", "operator": "Exists"}
    ),
}
DRIVER: Changes = {
    "plain": {},
    "all": {
        "spec": {
            "attachRequired": False,
            "fsGroupPolicy": "File",
            "volumeLifecycleModes": ["Ephemeral"],
            "tokenRequests": [{"audience": "a", "expirationSeconds": 600}, {"audience": ""}],
            "nodeAllocatableUpdatePeriodSeconds": 30,
        }
    },
    "policy": {"spec__fsGroupPolicy": "Some"},
    "mode": {"spec__volumeLifecycleModes": ["Some"]},
    "tokens": {"spec__tokenRequests": [{"audience": "a", "expirationSeconds": 1}, {"audience": "a"}]},
    "long token": {"spec__tokenRequests": [{"audience": "a", "expirationSeconds": 2**33}]},
}


def drivers(*drivers: Object) -> Object:
    return {"spec": {"drivers": [{"name": "a.b", "nodeID": "n", "topologyKeys": None} | one for one in drivers]}}


NODE: Changes = {
    "plain": drivers({"topologyKeys": ["zone"], "allocatable": {"count": 5}}),
    "none": drivers(),
    "names": drivers({"name": ""}, {"name": "A_"}, {"name": LONG}),
    "node id": drivers({"nodeID": ""}, {"name": "b", "nodeID": "x" * 257}),
    "count": drivers({"allocatable": {"count": -1}}),
    "twice": drivers({}, {}),
    "keys": drivers({"topologyKeys": ["a", "a", "", "b c"]}),
}
CAPACITY: Changes = {
    "plain": {},
    "class": {"storageClassName": ""},
    "capacity": {"capacity": "-1"},
    "topology": {"nodeTopology": {"matchExpressions": [{"key": "a", "operator": "Some"}]}},
    "old labels": {
        "nodeTopology": {
            "matchLabels": {"beta.kubernetes.io/os": "linux"},
            "matchExpressions": [{"key": "beta.kubernetes.io/arch", "operator": "Exists"}],
        }
    },
}
INLINE = {"accessModes": ["ReadWriteOnce"], "csi": {"driver": "a.b", "volumeHandle": "h"}}
ATTACHMENT: Changes = {
    "plain": {},
    "status": {"status": {"attached": True}},
    "attacher": {"spec__attacher": ""},
    "bad attacher": {"spec__attacher": "a b"},
    "no source": {"spec__source": {}},
    "both sources": {"spec__source": {"persistentVolumeName": "a", "inlineVolumeSpec": INLINE}},
    "empty source": {"spec__source": {"persistentVolumeName": ""}},
    "volume name": {"spec__source": {"persistentVolumeName": "A"}},
    "node": {"spec__nodeName": "A"},
    "inline": {"spec__source": {"inlineVolumeSpec": INLINE}},
    "bad inline": {"spec__source": {"inlineVolumeSpec": {"capacity": {"storage": "1"}, "claimRef": {"name": "a"}}}},
    "inline policy": {"spec__source": {"inlineVolumeSpec": INLINE | {"persistentVolumeReclaimPolicy": "Delete"}}},
}
ATTRIBUTES: Changes = {
    "plain": {},
    "driver": {"driverName": ""},
    "bad driver": {"driverName": "A b"},
    "no parameters": {"parameters": {}},
    "empty key": {"parameters": {"": "a"}},
    "large": {"parameters": {"a": "b" * 256 * 1024}},
}


def devices(**more: Any) -> Object:
    return {"spec__devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]} | more}


def exactly(**more: Any) -> Object:
    return devices(requests=[{"name": "gpu", "exactly": {"deviceClassName": "gpu"} | more}])


OPAQUE = {"opaque": {"driver": "a.b", "parameters": {"a": 1}}}
CLAIM: Changes = {
    "plain": devices(),
    "none": {"spec": {}},
    "request name": devices(requests=[{"name": "A", "exactly": {"deviceClassName": "A"}}]),
    "same names": devices(requests=[{"name": "a", "exactly": {"deviceClassName": "a"}}] * 2),
    "neither": devices(requests=[{"name": "a"}]),
    "first": devices(requests=[{"name": "a", "firstAvailable": [{"name": "b", "deviceClassName": "c"}]}]),
    "both": devices(
        requests=[
            {
                "name": "a",
                "exactly": {"deviceClassName": "a"},
                "firstAvailable": [{"name": "b", "deviceClassName": "c"}],
            }
        ]
    ),
    "all": exactly(allocationMode="All"),
    "all counted": exactly(allocationMode="All", count=2),
    "count": exactly(count=-1),
    "mode": exactly(allocationMode="Some"),
    "class": exactly(deviceClassName=""),
    "no cel": exactly(selectors=[{}]),
    "tolerations": exactly(
        tolerations=[{"key": "a"}, {"operator": "Exists", "value": "b"}, {"operator": "Some", "effect": "Some"}]
    ),
    "constraint": devices(constraints=[{"requests": ["gpu"], "matchAttribute": "a.b/c"}]),
    "constraint names": devices(constraints=[{"requests": ["x", "gpu/a", "a/b/c"], "matchAttribute": "c"}]),
    "constraint without attribute": devices(constraints=[{}]),
    "config": devices(config=[{"requests": ["gpu"]} | OPAQUE]),
    "no config": devices(config=[{}]),
    "bad config": devices(config=[{"opaque": {"driver": "", "parameters": {"a": "b" * 10240}}}]),
}
CLAIM_TEMPLATE: Changes = {
    "plain": {},
    "labels": {"spec__metadata": {"labels": {"a b": "c"}}},
    "class": {"spec__spec__devices__requests__0__exactly__deviceClassName": ""},
}
CLASS: Changes = {
    "plain": {},
    "config": {"spec": {"config": [OPAQUE]}},
    "no config": {"spec": {"config": [{}]}},
    "resource": {"spec": {"extendedResourceName": "a.b/gpu"}},
}


def device(**more: Any) -> Object:
    return {"spec__devices": [{"name": "gpu-0"} | more]}


SLICE: Changes = {
    "plain": {},
    "driver": {"spec__driver": ""},
    "pool": {"spec__pool": {"name": "", "generation": -1, "resourceSliceCount": 0}},
    "pool name": {"spec__pool__name": "a/B"},
    "no node": {"spec__nodeName": ""},
    "two places": {"spec__allNodes": True},
    "not all nodes": {"spec__allNodes": False},
    "selector": {"spec__nodeSelector": {"nodeSelectorTerms": [{}, {}]}, "spec__nodeName": None},
    "device": device(
        attributes={"a": {"int": 1}, "a.b/c": {"version": "1.2.3"}}, capacity={"memory": {"value": "1Gi"}}
    ),
    "device name": device(name="A"),
    "same devices": {"spec__devices": [{"name": "a"}, {"name": "a"}]},
    "attributes": device(
        attributes={"a": {}, "b": {"int": 1, "bool": True}, "c": {"version": "1"}, "d": {"string": LONG}}
    ),
    "attribute names": device(attributes={"/a": {"int": 1}, "a/": {"int": 1}, "a-b": {"int": 1}}),
    "tainted": device(taints=[{"key": "a", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"}]),
}

KINDS: dict[str, tuple[Object, Changes]] = {
    "Ingress": ({"apiVersion": NET, "namespace": "default"}, INGRESS),
    "IngressClass": ({"apiVersion": NET}, INGRESS_CLASS),
    "IPAddress": (
        {"apiVersion": NET, "name": "10.0.0.9", "spec": {"parentRef": {"resource": "services", "name": "a"}}},
        ADDRESS,
    ),
    "ServiceCIDR": ({"apiVersion": NET, "spec": {"cidrs": ["10.0.0.0/24"]}}, RANGE),
    "RuntimeClass": ({"apiVersion": "node.k8s.io/v1", "handler": "runc"}, RUNTIME),
    "PodTemplate": (
        {
            "apiVersion": "v1",
            "namespace": "default",
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
        },
        TEMPLATE,
    ),
    "LimitRange": ({"apiVersion": "v1", "namespace": "default", "spec": {}}, LIMITS),
    "ResourceQuota": ({"apiVersion": "v1", "namespace": "default", "spec": {"hard": {"pods": "1"}}}, QUOTA),
    "CSIDriver": ({"apiVersion": STORE, "spec": {}}, DRIVER),
    "CSINode": ({"apiVersion": STORE}, NODE),
    "CSIStorageCapacity": (
        {"apiVersion": STORE, "namespace": "default", "storageClassName": "a", "capacity": "1Gi"},
        CAPACITY,
    ),
    "VolumeAttachment": (
        {"apiVersion": STORE, "spec": {"attacher": "a.b", "nodeName": "n", "source": {"persistentVolumeName": "v"}}},
        ATTACHMENT,
    ),
    "VolumeAttributesClass": ({"apiVersion": STORE, "driverName": "a.b", "parameters": {"a": "b"}}, ATTRIBUTES),
    "ResourceClaim": ({"apiVersion": DEVICE, "namespace": "default", "spec": {}}, CLAIM),
    "ResourceClaimTemplate": (
        {
            "apiVersion": DEVICE,
            "namespace": "default",
            "spec": {"spec": {"devices": {"requests": [{"name": "a", "exactly": {"deviceClassName": "b"}}]}}},
        },
        CLAIM_TEMPLATE,
    ),
    "DeviceClass": ({"apiVersion": DEVICE, "spec": {}}, CLASS),
    "ResourceSlice": (
        {
            "apiVersion": DEVICE,
            "spec": {"driver": "a.b", "nodeName": "n", "pool": {"name": "p", "resourceSliceCount": 1}},
        },
        SLICE,
    ),
}


def good(kind: str) -> Object:
    """The object that the changes of a kind apply to."""
    parts = dict(KINDS[kind][0])
    metadata = {"name": parts.pop("name", "x")}
    if "namespace" in parts:
        metadata["namespace"] = parts.pop("namespace")
    return {"kind": kind, "metadata": metadata} | parts


def data_kinds(change: Make) -> Iterator[tuple[str, Object]]:
    for kind, (_, changes) in KINDS.items():
        for name, places in changes.items():
            yield name, change(good(kind), **places)


#: What is asked of objects that are there: a kind, what it begins as, and what it is to become.
UPDATES: dict[str, tuple[str, Object, Object]] = {
    "Ingress changes": ("Ingress", {"spec": path()}, {"spec": path(path="/b")}),
    "Ingress breaks": ("Ingress", {"spec": path()}, {"spec": path(path="b")}),
    "IngressClass controller": ("IngressClass", {"spec": {"controller": "a/b"}}, {"spec": {"controller": "a/c"}}),
    "IPAddress parent": ("IPAddress", {}, {"spec__parentRef__name": "b"}),
    "ServiceCIDR grows": ("ServiceCIDR", {}, {"spec__cidrs": ["10.0.0.0/24", "fd00::/64"]}),
    "ServiceCIDR changes": ("ServiceCIDR", {}, {"spec__cidrs": ["10.1.0.0/24"]}),
    "ServiceCIDR shrinks": ("ServiceCIDR", {}, {"spec__cidrs": []}),
    "RuntimeClass handler": ("RuntimeClass", {}, {"handler": "b"}),
    "PodTemplate changes": ("PodTemplate", {}, {"template__spec__containers__0__image": "j"}),
    "LimitRange breaks": ("LimitRange", {}, {"spec": {"limits": [{"type": "Some"}]}}),
    "ResourceQuota bound": ("ResourceQuota", {}, {"spec__hard__pods": "2"}),
    "ResourceQuota scopes": ("ResourceQuota", {}, {"spec__scopes": ["BestEffort"]}),
    "CSIDriver attach": ("CSIDriver", {}, {"spec__attachRequired": False}),
    "CSIDriver modes": ("CSIDriver", {}, {"spec__volumeLifecycleModes": ["Ephemeral"]}),
    "CSINode id": ("CSINode", drivers({}), {"spec__drivers__0__nodeID": "m"}),
    "CSIStorageCapacity class": ("CSIStorageCapacity", {}, {"storageClassName": "b"}),
    "CSIStorageCapacity capacity": ("CSIStorageCapacity", {}, {"capacity": "2Gi"}),
    "VolumeAttachment spec": ("VolumeAttachment", {}, {"spec__nodeName": "m"}),
    "VolumeAttributesClass driver": ("VolumeAttributesClass", {}, {"driverName": "b"}),
    "VolumeAttributesClass parameters": ("VolumeAttributesClass", {}, {"parameters": {"a": "c"}}),
    "ResourceClaimTemplate labels": ("ResourceClaimTemplate", {}, {"metadata__labels": {"a": "b"}}),
    "DeviceClass changes": ("DeviceClass", {}, {"spec__config": [OPAQUE]}),
    "ResourceSlice driver": ("ResourceSlice", {}, {"spec__driver": "b"}),
}


def data_updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    for name, (kind, first, then) in UPDATES.items():
        yield name, change(good(kind), **first), then
