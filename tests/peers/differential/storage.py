"""Valid and invalid volumes, claims and storage classes, which extend the table in `cases`."""

import copy
from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]

_HERE = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "In", "values": ["b"]}]}]}

VOLUME: Object = {
    "apiVersion": "v1",
    "kind": "PersistentVolume",
    "metadata": {"name": "v"},
    "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/d"}},
}
CLAIM: Object = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "c", "namespace": "default"},
    "spec": {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": "none",
    },
}
CLASS: Object = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "s"},
    "provisioner": "a/b",
}

VOLUMES: dict[str, Object] = {
    "plain": {},
    "no modes": {"spec__accessModes": []},
    "modes": {"spec__accessModes": ["ReadWriteOnce", "ReadWriteOncePod", "Some"]},
    "no capacity": {"spec__capacity": {}},
    "capacity": {"spec__capacity": {"storage": "0", "cpu": "1"}},
    "policy": {"spec__persistentVolumeReclaimPolicy": "Some"},
    "recycled root": {"spec__persistentVolumeReclaimPolicy": "Recycle", "spec__hostPath__path": "/"},
    "two sources": {"spec__nfs": {"server": "s", "path": "/"}},
    "no source": {"spec__hostPath": None},
    "local": {"spec__hostPath": None, "spec__local": {"path": "/d"}},
    "local here": {
        "spec__hostPath": None,
        "spec__local": {"path": "/d"},
        "spec__nodeAffinity": {"required": _HERE},
    },
    "local back": {
        "spec__hostPath": None,
        "spec__local": {"path": "a/../b"},
        "spec__nodeAffinity": {"required": _HERE},
    },
    "affinity": {"spec__nodeAffinity": {}},
    "affinity terms": {"spec__nodeAffinity": {"required": {"nodeSelectorTerms": []}}},
    "driver": {"spec__hostPath": None, "spec__csi": {"driver": "a b"}},
    "class": {"spec__storageClassName": "A", "spec__volumeMode": "Some"},
    "attributes": {"spec__volumeAttributesClassName": "gold"},
}
CLAIMS: dict[str, Object] = {
    "plain": {},
    "no modes": {"spec__accessModes": []},
    "modes": {"spec__accessModes": ["ReadWriteOnce", "ReadWriteOncePod", "Some"]},
    "nothing asked": {"spec__resources": {}},
    "zero": {"spec__resources__requests__storage": "0"},
    "class": {"spec__storageClassName": "A", "spec__volumeMode": "Some"},
    "selector": {"spec__selector": {"matchExpressions": [{"key": "a", "operator": "Some"}]}},
    "source": {"spec__dataSource": {"kind": "PersistentVolumeClaim", "name": "x"}},
    "odd source": {"spec__dataSource": {"kind": "Some", "name": "x"}},
    "source elsewhere": {"spec__dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "x", "namespace": "A"}},
    "two sources": {
        "spec__dataSource": {"kind": "PersistentVolumeClaim", "name": "x"},
        "spec__dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "y"},
    },
}
CLASSES: dict[str, Object] = {
    "plain": {},
    "provisioner": {"provisioner": "a b"},
    "no provisioner": {"provisioner": ""},
    "policy": {"reclaimPolicy": "Recycle", "volumeBindingMode": "Some"},
    "parameters": {"parameters": {"": "a"}},
    "topologies": {
        "allowedTopologies": [
            {"matchLabelExpressions": [{"key": "a", "values": []}, {"key": "a", "values": ["b", "b"]}]},
            {"matchLabelExpressions": [{"key": "z", "values": ["b"]}]},
            {"matchLabelExpressions": [{"key": "z", "values": ["b"]}]},
        ]
    },
}


def storage(change: Make) -> Iterator[tuple[str, Object]]:
    for base, table in ((VOLUME, VOLUMES), (CLAIM, CLAIMS), (CLASS, CLASSES)):
        for name, places in table.items():
            yield name, change(copy.deepcopy(base), **places)


def storage_updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    """Each has its own name, because without controllers a protected object remains after it is deleted."""
    for number, (name, base, places) in enumerate(_updates(change)):
        yield name, change(base, metadata__name=f"u{number}"), places


def _updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    yield "volume's source", VOLUME, {"spec__hostPath__path": "/e"}
    yield "volume's size", VOLUME, {"spec__capacity__storage": "2Gi"}
    yield "volume's mode", VOLUME, {"spec__volumeMode": "Block"}
    yield "volume's claim", VOLUME, {"spec__claimRef": {"namespace": "a", "name": "b"}}
    placed = change(VOLUME, spec__nodeAffinity={"required": _HERE})
    yield (
        "volume's nodes",
        placed,
        {"spec__nodeAffinity__required__nodeSelectorTerms__0__matchExpressions__0__key": "z"},
    )
    yield "claim's volume", CLAIM, {"spec__volumeName": "v"}
    yield "claim's class", CLAIM, {"spec__storageClassName": "other"}
    yield "claim's modes", CLAIM, {"spec__accessModes": ["ReadWriteMany"]}
    yield "claim's labels", CLAIM, {"metadata__labels": {"a": "b"}}
    yield "claim grows unbound", CLAIM, {"spec__resources__requests__storage": "2Gi"}
    yield "class's provisioner", CLASS, {"provisioner": "c/d", "reclaimPolicy": "Retain", "parameters": {"a": "b"}}
    yield "class's binding", CLASS, {"volumeBindingMode": "WaitForFirstConsumer"}
    yield "class grows", CLASS, {"allowVolumeExpansion": True}
