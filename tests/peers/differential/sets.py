"""Valid and invalid StatefulSets, DaemonSets and PodDisruptionBudgets, which extend the table in `cases`."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Change = Callable[..., Object]

CLAIM: Object = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
SOURCE = {"kind": "PersistentVolumeClaim", "name": "a"}
STATEFUL: dict[str, Object] = {
    "no selector": {"spec__selector": None},
    "empty selector": {"spec__selector": {}},
    "bad selector": {"spec__selector": {"matchExpressions": [{"key": "a", "operator": "Foo"}]}},
    "labels": {"spec__template__metadata__labels": {"app": "y"}},
    "name": {"metadata__name": "a.b"},
    "replicas": {"spec__replicas": -1, "spec__minReadySeconds": -1, "spec__ordinals": {"start": -1}},
    "management": {"spec__podManagementPolicy": "Foo"},
    "service": {"spec__serviceName": "a.b"},
    "on delete": {"spec__updateStrategy": {"type": "OnDelete"}},
    "on delete with bounds": {"spec__updateStrategy": {"type": "OnDelete", "rollingUpdate": {"partition": 2}}},
    "strategy": {"spec__updateStrategy": {"type": "Foo"}},
    "rolling": {"spec__updateStrategy": {"type": "RollingUpdate"}},
    "partition": {"spec__updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": -1}}},
    "max unavailable": {"spec__updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}},
    "retention": {"spec__persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Foo", "whenScaled": "Delete"}},
    "history": {"spec__revisionHistoryLimit": -1},
    "restart policy": {"spec__template__spec__restartPolicy": "Never"},
    "deadline": {"spec__template__spec__activeDeadlineSeconds": 5},
    "template": {"spec__template__spec__containers": []},
    "names of its own": {"spec__template__spec__hostname": "A", "spec__template__spec__subdomain": "B"},
    "claims": {
        "spec__volumeClaimTemplates": [CLAIM],
        "spec__template__spec__containers__0__volumeMounts": [{"name": "data", "mountPath": "/d"}],
        "spec__template__spec__volumes": [{"name": "data"}, {"name": "other"}],
    },
    "claims and a bad volume": {
        "spec__volumeClaimTemplates": [CLAIM],
        "spec__template__spec__volumes": [{"name": "A_"}],
    },
    "empty claim": {"spec__volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}]},
    "status": {"status": {"replicas": 3}},
}
CLAIMS: dict[str, Object] = {
    "modes": {"accessModes": ["Foo", "ReadWriteOncePod", "ReadOnlyMany"]},
    "no storage": {"resources": {"requests": {"storage": "0"}}},
    "negative storage": {"resources": {"requests": {"storage": "-1"}}},
    "part of a byte": {"resources": {"requests": {"storage": "1500m"}, "limits": {"storage": "0.5"}}},
    "names": {"storageClassName": "A", "volumeAttributesClassName": "B", "volumeMode": "Foo"},
    "selector": {"selector": {"matchExpressions": [{"key": "a", "operator": "In"}]}},
    "source": {"dataSource": {"kind": "Foo", "name": ""}, "dataSourceRef": {"kind": "", "name": "", "apiGroup": "A"}},
    "two sources": {"dataSource": SOURCE, "dataSourceRef": {**SOURCE, "name": "b"}},
    "same source twice": {"dataSource": SOURCE, "dataSourceRef": SOURCE},
    "source elsewhere": {"dataSource": SOURCE, "dataSourceRef": {**SOURCE, "namespace": "other"}},
}
DAEMON: dict[str, Object] = {
    "no selector": {"spec__selector": None},
    "empty selector": {"spec__selector": {}},
    "bad selector": {"spec__selector": {"matchExpressions": [{"key": "a", "operator": "In"}]}},
    "labels": {"spec__template__metadata__labels": {"app": "y"}},
    "long name": {"metadata__name": "n" * 64},
    "generation": {"metadata__annotations": {"deprecated.daemonset.template.generation": "7", "a": "b"}},
    "seconds": {"spec__minReadySeconds": -1, "spec__revisionHistoryLimit": -1},
    "on delete": {"spec__updateStrategy": {"type": "OnDelete"}},
    "strategy": {"spec__updateStrategy": {"type": "Foo"}},
    "both bounds": {"spec__updateStrategy": {"rollingUpdate": {"maxSurge": 1}}},
    "surge": {"spec__updateStrategy": {"rollingUpdate": {"maxSurge": "10%", "maxUnavailable": 0}}},
    "no bounds": {"spec__updateStrategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "0%"}}},
    "percent": {"spec__updateStrategy": {"rollingUpdate": {"maxSurge": "101%", "maxUnavailable": "a"}}},
    "negative bounds": {"spec__updateStrategy": {"rollingUpdate": {"maxSurge": -1, "maxUnavailable": -2}}},
    "restart policy": {"spec__template__spec__restartPolicy": "OnFailure"},
    "deadline": {"spec__template__spec__activeDeadlineSeconds": 5},
    "template": {"spec__template__spec__containers": []},
}
BUDGET: dict[str, Object] = {
    "percentages": {"spec__minAvailable": "50%"},
    "both": {"spec__maxUnavailable": 1, "spec__unhealthyPodEvictionPolicy": "AlwaysAllow"},
    "neither": {"spec": {}},
    "everything": {"spec": {"selector": {}, "maxUnavailable": "30%"}},
    "too much": {"spec__minAvailable": "101%"},
    "negative": {"spec__minAvailable": -1},
    "text": {"spec__minAvailable": "many"},
    "policy": {"spec__unhealthyPodEvictionPolicy": "Foo"},
    "selector": {"spec__selector": {"matchLabels": {"a b": "c d"}}},
    "name": {"metadata__name": "A b"},
    "bad name": {"metadata__name": "a/b"},
    "bad name and selector": {"metadata__name": "a/b", "spec__selector": {"matchLabels": {"a b": "c"}}},
    "status": {"status": {"disruptionsAllowed": 3}},
}


def budget() -> Object:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "x"}}},
    }


def sets(change: Change, workload: Callable[[str], Object]) -> Iterator[tuple[str, Object]]:
    """workload: a valid object of a kind that creates pods from a template."""
    tables = ((workload("StatefulSet"), STATEFUL), (workload("DaemonSet"), DAEMON), (budget(), BUDGET))
    for base, table in tables:
        yield "plain", base
        for name, places in table.items():
            yield name, change(base, **places)
    for name, spec in CLAIMS.items():
        claim = CLAIM | {"spec": CLAIM["spec"] | spec}
        yield f"claim: {name}", change(workload("StatefulSet"), spec__volumeClaimTemplates=[claim])


def set_updates(change: Change, workload: Callable[[str], Object]) -> Iterator[tuple[str, Object, Object]]:
    """The created object, and the places that change."""
    stateful, daemon = workload("StatefulSet"), workload("DaemonSet")
    claiming = change(stateful, spec__volumeClaimTemplates=[CLAIM])
    image = {"spec__template__spec__containers__0__image": "other"}
    yield "image", stateful, image
    yield (
        "scaled, and more",
        stateful,
        {"spec__replicas": 3, "spec__minReadySeconds": 5, "spec__ordinals": {"start": 2}},
    )
    yield "service", stateful, {"spec__serviceName": "other"}
    yield "management", stateful, {"spec__podManagementPolicy": "Parallel"}
    yield "claims", stateful, {"spec__volumeClaimTemplates": [CLAIM]}
    yield "bigger claims", claiming, {"spec__volumeClaimTemplates__0__spec__resources__requests__storage": "2Gi"}
    yield "other spelling", claiming, {"spec__volumeClaimTemplates__0__spec__resources__requests__storage": "1024Mi"}
    yield "max unavailable", stateful, {"spec__updateStrategy__rollingUpdate__maxUnavailable": 2}
    yield "negative history", stateful, {"spec__revisionHistoryLimit": -1}
    yield "image", daemon, image
    yield "bounds", daemon, {"spec__updateStrategy__rollingUpdate__maxUnavailable": 2}
    yield "generation", daemon, {"metadata__annotations": {"deprecated.daemonset.template.generation": "9"}}
    yield "no annotations", daemon, {"metadata__annotations": {}}
    other = {"app": "z"}
    yield (
        "selector",
        daemon,
        {"spec__selector__matchLabels": other, "spec__template__metadata__labels": other},
    )
    yield "bound", budget(), {"spec__minAvailable": "20%"}
    yield "selector", budget(), {"spec__selector__matchLabels": other}
    yield "both", budget(), {"spec__maxUnavailable": 1}
