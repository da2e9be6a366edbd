"""Kinds and small pure functions that several controllers share."""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.plan import Write

_EARLIEST: Final = datetime(100, 1, 1, tzinfo=UTC)
_LATEST: Final = datetime(9900, 1, 1, tzinfo=UTC)

ATTRIBUTES_CLASSES: Final = Resource(
    "storage.k8s.io", "v1", "volumeattributesclasses", "VolumeAttributesClass", namespaced=False
)
AUTOSCALERS: Final = Resource("autoscaling", "v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler")
BUDGETS: Final = Resource("policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget")
CLAIMS: Final = Resource("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim")
CONFIG_MAPS: Final = Resource("", "v1", "configmaps", "ConfigMap")
CLUSTER_ROLES: Final = Resource("rbac.authorization.k8s.io", "v1", "clusterroles", "ClusterRole", namespaced=False)
CONTROLLER_REVISIONS: Final = Resource("apps", "v1", "controllerrevisions", "ControllerRevision")
API_SERVICES: Final = Resource("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)
DEFINITIONS: Final = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition", namespaced=False
)
DAEMON_SETS: Final = Resource("apps", "v1", "daemonsets", "DaemonSet")
DEPLOYMENTS: Final = Resource("apps", "v1", "deployments", "Deployment")
ENDPOINTS: Final = Resource("", "v1", "endpoints", "Endpoints")
ENDPOINT_SLICES: Final = Resource("discovery.k8s.io", "v1", "endpointslices", "EndpointSlice")
IP_ADDRESSES: Final = Resource("networking.k8s.io", "v1", "ipaddresses", "IPAddress", namespaced=False)
LEASES: Final = Resource("coordination.k8s.io", "v1", "leases", "Lease")
NAMESPACES: Final = Resource("", "v1", "namespaces", "Namespace", namespaced=False)
NODES: Final = Resource("", "v1", "nodes", "Node", namespaced=False)
PODS: Final = Resource("", "v1", "pods", "Pod")
REPLICA_SETS: Final = Resource("apps", "v1", "replicasets", "ReplicaSet")
REPLICATION_CONTROLLERS: Final = Resource("", "v1", "replicationcontrollers", "ReplicationController")
STORAGE_CLASSES: Final = Resource("storage.k8s.io", "v1", "storageclasses", "StorageClass", namespaced=False)
SECRETS: Final = Resource("", "v1", "secrets", "Secret")
SERVICE_CIDRS: Final = Resource("networking.k8s.io", "v1", "servicecidrs", "ServiceCIDR", namespaced=False)
SERVICES: Final = Resource("", "v1", "services", "Service")
SERVICE_ACCOUNTS: Final = Resource("", "v1", "serviceaccounts", "ServiceAccount")
SIGNING_REQUESTS: Final = Resource(
    "certificates.k8s.io", "v1", "certificatesigningrequests", "CertificateSigningRequest", namespaced=False
)
STATEFUL_SETS: Final = Resource("apps", "v1", "statefulsets", "StatefulSet")
VOLUMES: Final = Resource("", "v1", "persistentvolumes", "PersistentVolume", namespaced=False)

_SAFE: Final = "bcdfghjklmnpqrstvwxz2456789"  # no vowels or similar digits, to avoid accidental words


def split(key: str) -> tuple[str, str]:
    """A key's namespace and name."""
    namespace, _, name = key.partition("/")
    return namespace, name


def parse_time(text: str | None) -> datetime | None:
    """RFC 3339, with or without fractions. Returns None for None and for an invalid time. The years near 1 and 9999
    are clamped, so that any duration of 32 bits can be added or subtracted."""
    if not text:
        return None
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    return min(max(time, _EARLIEST), _LATEST) if time.tzinfo else None


def format_time(time: datetime) -> str:
    """metav1.Time: whole seconds, UTC."""
    return time.astimezone(UTC).isoformat(timespec="seconds").removesuffix("+00:00") + "Z"


def controller_reference(resource: Resource, name: str, uid: str) -> Object:
    return {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": name,
        "uid": uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }


def adopt(resource: Resource, namespace: str, name: str, uid: str, owner: Object) -> Write:
    """Make an owner the controller of an object that has none. Refused if it is a different object by now."""
    body = {"metadata": {"ownerReferences": [owner]}}
    return Write("patch", resource, namespace, name, body, patch_type="strategic", uid=uid)


def release(resource: Resource, namespace: str, name: str, uid: str, owner_uid: str) -> Write:
    """Remove an owner reference from an object that is no longer selected. It is fine if the object has disappeared."""
    body = {"metadata": {"ownerReferences": [{"$patch": "delete", "uid": owner_uid}]}}
    return Write("patch", resource, namespace, name, body, patch_type="strategic", uid=uid, missing_ok=True)


def fnv32a(data: bytes) -> int:
    value = 0x811C9DC5
    for byte in data:
        value = ((value ^ byte) * 0x01000193) & 0xFFFFFFFF
    return value


def safe_name(number: int) -> str:
    """A hash as a part of a name, in the format of Kubernetes' template hashes."""
    return "".join(_SAFE[ord(digit) % len(_SAFE)] for digit in str(number))


def stable_hash(value: Any, salt: str = "") -> str:
    """A short part of a name that depends only on the value."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":")) + salt
    return safe_name(fnv32a(text.encode()))


def condition(conditions: Iterable[Object] | None, kind: str) -> Object | None:
    return next((found for found in conditions or () if found.get("type") == kind), None)


def condition_set(conditions: list[Object], new: Object) -> list[Object]:
    """The list with one condition set, like Kubernetes' Set...Condition: unchanged if status and reason are the same,
    and with the old transition time if the status is the same."""
    current = condition(conditions, new["type"])
    if current and current.get("status") == new["status"] and current.get("reason") == new.get("reason"):
        return conditions
    if current and current.get("status") == new["status"]:
        new = new | {"lastTransitionTime": current.get("lastTransitionTime")}
    return [other for other in conditions if other.get("type") != new["type"]] + [new]
