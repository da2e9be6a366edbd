"""Objects for the rules that the other tables do not meet: of claims and classes of devices, of volumes' sources, of
nodes that are selected, and of what a status may say. The tables of `cases` go on here."""

from collections.abc import Callable, Iterator
from typing import Any

from tests.peers.differential.batch import cronjob, job, jobs
from tests.peers.differential.data import KINDS, good
from tests.peers.differential.storage import CLAIM, VOLUME

Object = dict[str, Any]
Make = Callable[..., Object]
Changes = dict[str, Object]

TERMS = {
    "matchExpressions": [
        {"key": "a", "operator": "In"},
        {"key": "a", "operator": "Exists", "values": ["b"]},
        {"key": "a", "operator": "Lt", "values": ["1", "2"]},
        {"key": "a b", "operator": "Some"},
        {"key": "a", "operator": "In", "values": ["b c"]},
    ],
    "matchFields": [
        {"key": "metadata.name", "operator": "In", "values": ["a", "b"]},
        {"key": "metadata.name", "operator": "Exists"},
        {"key": "spec.x", "operator": "In", "values": ["a"]},
        {"key": "metadata.name", "operator": "In", "values": ["A"]},
    ],
}
SELECTOR = {"nodeSelectorTerms": [TERMS]}
BAD_SELECTORS = [{}, {"cel": {}}, {"cel": {"expression": "x" * 10241}}]
BAD_TOLERATIONS = [
    {"key": "a b", "operator": "Exists"},
    {"key": "a", "value": "b c"},
    {"operator": "Exists", "value": "b"},
    {"operator": "Some", "effect": "Some"},
]
OPAQUE = {"opaque": {"driver": "a.b", "parameters": {"a": 1}}}


def requests(*items: Object, **more: Any) -> Object:
    return {"requests": list(items)} | more


def sub(**more: Any) -> Object:
    return {"name": "b", "deviceClassName": "c"} | more


EXACT = {"name": "a", "exactly": {"deviceClassName": "b"}}
DEVICES: dict[str, Object] = {
    "alternatives": requests(
        {
            "name": "a",
            "firstAvailable": [
                sub(name="", deviceClassName=""),
                sub(deviceClassName="A", selectors=BAD_SELECTORS),
                sub(tolerations=BAD_TOLERATIONS),
                sub(name="c", allocationMode="All", count=2),
                sub(name="d", count=-1),
                sub(name="e", allocationMode="Some"),
            ],
        }
    ),
    "many alternatives": requests({"name": "a", "firstAvailable": [sub(name=f"b{n}") for n in range(9)]}),
    "selectors": requests(
        {"name": "a", "exactly": {"deviceClassName": "b", "selectors": BAD_SELECTORS, "tolerations": BAD_TOLERATIONS}}
    ),
    "many selectors": requests(
        {"name": "a", "exactly": {"deviceClassName": "b", "selectors": [{"cel": {"expression": "true"}}] * 33}}
    ),
    "many requests": requests(*({"name": f"a{n}", "exactly": {"deviceClassName": "b"}} for n in range(33))),
    "distinct": requests(EXACT, constraints=[{"distinctAttribute": "c"}]),
    "same names in a constraint": requests(EXACT, constraints=[{"requests": ["a", "a"], "matchAttribute": "a.b/c"}]),
    "many names": requests(EXACT, constraints=[{"requests": ["a"] * 33, "matchAttribute": "a.b/c"}]),
    "many constraints": requests(EXACT, constraints=[{"matchAttribute": "a.b/c"}] * 33),
    "configured names": requests(EXACT, config=[{"requests": ["a", "a", "x"]} | OPAQUE]),
    "many configured names": requests(EXACT, config=[{"requests": ["a"] * 33} | OPAQUE]),
    "many configurations": requests(EXACT, config=[OPAQUE] * 33),
    "bad in many ways": requests(
        {"name": "A", "exactly": {"deviceClassName": "B"}},
        {"name": "c"},
        {"name": "d", "exactly": {"deviceClassName": "b"}, "firstAvailable": [sub()]},
        {"name": "d", "exactly": {"deviceClassName": "b", "allocationMode": "All", "count": 1}},
        {"name": "e", "exactly": {"deviceClassName": "b", "allocationMode": "Some"}},
        {"name": "f", "exactly": {"deviceClassName": "b", "count": -1}},
        constraints=[{"requests": ["x"]}, {"matchAttribute": "c"}],
        config=[{}, {"opaque": {"driver": "A_"}}],
    ),
}

SOURCES: dict[str, Object] = {
    name: {}
    for name in (
        "gcePersistentDisk", "awsElasticBlockStore", "glusterfs", "flocker", "nfs", "rbd", "quobyte", "cephfs", "iscsi",
        "cinder", "fc", "flexVolume", "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume",
        "azureDisk", "scaleIO", "local", "csi",
    )
}  # fmt: skip
VOLUMES: Changes = {
    f"source {name}": {"spec__hostPath": None, f"spec__{name}": given} for name, given in SOURCES.items()
}
VOLUMES |= {
    "relative nfs": {"spec__hostPath": None, "spec__nfs": {"server": "s", "path": "a"}},
    "no path": {"spec__hostPath__path": ""},
    "path back": {"spec__hostPath__path": "/a/../b"},
    "path type": {"spec__hostPath__type": "Some"},
    "bad nodes": {"spec__nodeAffinity": {"required": SELECTOR}},
    "empty attributes": {"spec__volumeAttributesClassName": ""},
    "bad attributes": {"spec__volumeAttributesClassName": "A"},
}
CLAIMS: Changes = {
    "bare source": {"spec__dataSource": {"kind": "", "name": "", "apiGroup": "A"}},
    "bare reference": {"spec__dataSourceRef": {"kind": "", "name": "", "apiGroup": "A"}},
    "odd reference": {"spec__dataSourceRef": {"kind": "Some", "name": "x"}},
    "reference and namespace": {
        "spec__dataSource": {"kind": "PersistentVolumeClaim", "name": "x"},
        "spec__dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "x", "namespace": "a"},
    },
    "attributes": {"spec__volumeAttributesClassName": "A"},
}
SERVICE = {"name": "web", "port": {"number": 80}}


def backends(*items: Object) -> Object:
    paths = [{"path": "/", "pathType": "Prefix", "backend": item} for item in items]
    return {"spec": {"rules": [{"http": {"paths": paths}}]}}


MORE: dict[str, Changes] = {
    "Ingress": {
        "bare resource": {"spec": {"defaultBackend": {"resource": {"kind": "", "name": "a/b"}}}},
        "path escapes": {
            "spec": {
                "rules": [{"http": {"paths": [{"path": "/%2F", "pathType": "Exact", "backend": {"service": SERVICE}}]}}]
            }
        },
        "backends of paths": backends(
            {"service": SERVICE, "resource": {"kind": "K", "name": "n"}},
            {"service": {"name": "web", "port": {"name": "http", "number": 80}}},
            {},
        ),
    },
    "IngressClass": {
        "parameter names": {
            "spec": {"controller": "a/b", "parameters": {"kind": "a/b", "name": "", "scope": "Cluster"}}
        }
    },
    "RuntimeClass": {"toleration operator": {"scheduling": {"tolerations": [{"key": "a", "operator": "Some"}]}}},
    "DeviceClass": {
        "selectors": {"spec": {"selectors": BAD_SELECTORS, "config": [{"opaque": {"driver": "", "parameters": None}}]}},
        "many": {"spec": {"selectors": [{"cel": {"expression": "true"}}] * 33, "config": [OPAQUE] * 33}},
    },
    "ResourceClaim": {name: {"spec": {"devices": devices}} for name, devices in DEVICES.items()},
    "ResourceClaimTemplate": {name: {"spec__spec": {"devices": devices}} for name, devices in DEVICES.items()},
    "ResourceSlice": {
        "bad nodes": {"spec__nodeName": None, "spec__nodeSelector": SELECTOR},
        "capacity names": {"spec__devices": [{"name": "a", "capacity": {"/a": {"value": "1"}, "a-b": {"value": "1"}}}]},
        "many devices": {"spec__devices": [{"name": f"a{n}"} for n in range(129)]},
    },
    "VolumeAttachment": {
        "inline nodes": {
            "spec__source": {
                "inlineVolumeSpec": {"accessModes": ["ReadWriteOnce"], "csi": {"driver": "", "volumeHandle": ""}}
                | {"nodeAffinity": {"required": {"nodeSelectorTerms": [{}]}}}
            }
        }
    },
}
OWNER = [{"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": ""}]


def rules(change: Make) -> Iterator[tuple[str, Object]]:
    for kind, changes in MORE.items():
        for name, places in changes.items():
            yield name, change(good(kind), **places)
    for base, table in ((VOLUME, VOLUMES), (CLAIM, CLAIMS)):
        for name, places in table.items():
            yield name, change(base, **places)
    for kind in KINDS:
        if kind != "IPAddress":
            yield "bad name", change(good(kind), metadata__name="A_b")
    for name, given in jobs(change):
        if "selector" not in name:
            yield f"cronjob of {name}", change(cronjob(), spec__jobTemplate__spec=given["spec"])


def rule_updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    """What may not be created may not be written later either."""
    for kind, (_, changes) in KINDS.items():
        first = change(good(kind), **changes["plain"])
        yield f"{kind} later: owner", first, {"metadata__ownerReferences": OWNER}
        for name, places in (changes | MORE.get(kind, {})).items():
            # Only Kubernetes tells a list that is not given from an empty one.
            if places and "metadata__name" not in places and (kind, name) != ("ServiceCIDR", "none"):
                yield f"{kind} later: {name}", first, places
    yield "job: template", job(), {"spec__template__spec__containers__0__image": "other"}
    claim = change(good("ResourceClaim"), spec={"devices": requests(EXACT)})
    yield "ResourceClaim spec", claim, {"spec__devices__requests__0__name": "z"}


#: A kind, what its status is, and what it is to become.
STATUSES: dict[str, tuple[Object, Object, Object]] = {
    "quota": (good("ResourceQuota"), {}, {"hard": {"foo": "1", "pods": "-1"}, "used": {"a b": "1", "pods": "1.5"}}),
    "quota counts": (good("ResourceQuota"), {}, {"hard": {"pods": "1"}, "used": {"pods": "1"}}),
    "attachment": (good("VolumeAttachment"), {}, {"attached": True, "attachmentMetadata": {"a": "b"}}),
    "attachment errors": (
        good("VolumeAttachment"),
        {},
        {
            "attached": False,
            "attachError": {"message": "x" * 1025, "errorCode": -1},
            "detachError": {"message": "x" * 1025, "errorCode": -1},
        },
    ),
    "attachment is large": (
        good("VolumeAttachment"),
        {},
        {"attached": True, "attachmentMetadata": {"a": "b" * 256 * 1024}},
    ),
    "ingress": (
        good("Ingress") | {"spec": {"defaultBackend": {"service": SERVICE}}},
        {},
        {"loadBalancer": {"ingress": [{"ip": "a"}, {"hostname": "A_"}, {"hostname": "1.2.3.4"}, {"ip": "192.0.2.1"}]}},
    ),
}


def rule_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    for name, (obj, before, after) in STATUSES.items():
        yield name, obj, before, after
