"""The objects that sequences create. Selectors and names keep each sequence on its own nodes, volumes and classes."""

from typing import Any

from tests.peers.oracle.histories.state import OWN, SELECTED_NODE, annotation
from tests.peers.oracle.scenarios import Object

HOST = "kubernetes.io/hostname"
DRIVER = "disks.example.com"
STATIC = "kubernetes.io/no-provisioner"
SELECTOR = {"matchLabels": {"app": "web"}}
DAY_SECONDS = 86400
LOST = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")


def node_ready(status: str) -> Object:
    return {"type": "Ready", "status": status}


def node(name: str) -> Object:
    """In a zone of its own, because evictions are limited to one node of a zone in ten seconds."""
    labels = {"sequence": OWN, HOST: name, "topology.kubernetes.io/zone": name}
    capacity = {"cpu": "1000", "memory": "1000Gi", "pods": "100"}
    return {"metadata": {"labels": labels}, "status": {"capacity": capacity, "conditions": [node_ready("True")]}}


def containers(version: str) -> list[Object]:
    return [{"name": "c", "image": version}]


def template(toleration_seconds: int = DAY_SECONDS, **spec: Any) -> Object:
    """Pods go to the first node that can take them, because a scheduler chooses at random among equal ones. The
    constraint only replaces the default spreading."""
    preferred = [{"weight": weight, "preference": _on(f"{OWN}-{name}")} for name, weight in (("a", 100), ("b", 50))]
    tolerated = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": toleration_seconds}
    fixed = {
        "containers": containers("v1"),
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": DAY_SECONDS,
        "nodeSelector": {"sequence": OWN},
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}},
        "topologySpreadConstraints": [{"maxSkew": 100, "topologyKey": HOST, "whenUnsatisfiable": "DoNotSchedule"}],
        "tolerations": [{"key": key} | tolerated for key in LOST],
    }
    return {"metadata": {"labels": SELECTOR["matchLabels"]}, "spec": fixed | spec}


def pod(*claims: str) -> Object:
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in claims]
    return template(volumes=volumes, containers=[containers("v1")[0] | {"volumeMounts": mounts}])


def storage_class(provisioner: str, waits: bool) -> Object:
    return {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer" if waits else "Immediate"}


def claim(class_name: str, gigabytes: int, **spec: Any) -> Object:
    size = {"requests": {"storage": f"{gigabytes}Gi"}}
    return {"spec": {"storageClassName": class_name, "accessModes": ["ReadWriteOnce"], "resources": size} | spec}


def volume(class_name: str, megabytes: int, node_name: str | None, **spec: Any) -> Object:
    fixed = {
        "storageClassName": class_name,
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": f"{megabytes}Mi"},
    }
    if node_name is None:
        return {"spec": fixed | {"csi": {"driver": DRIVER, "volumeHandle": str(megabytes)}} | spec}
    return {"spec": fixed | {"local": {"path": "/disk"}} | _only_on(node_name) | spec}


def provisioned(name: str, for_claim: Object) -> Object:
    """What an external provisioner creates."""
    meta, wanted = for_claim["metadata"], for_claim["spec"]
    node_name = annotation(for_claim, SELECTED_NODE)
    spec = {key: wanted[key] for key in ("storageClassName", "accessModes", "volumeMode")} | {
        "capacity": wanted["resources"]["requests"],
        "csi": {"driver": DRIVER, "volumeHandle": name},
        "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
    }
    metadata = {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}}
    return {"metadata": metadata, "spec": spec | (_only_on(node_name) if node_name else {})}


def _on(node_name: str) -> Object:
    return {"matchExpressions": [{"key": HOST, "operator": "In", "values": [node_name]}]}


def _only_on(node_name: str) -> Object:
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [_on(node_name)]}}}
