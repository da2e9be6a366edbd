"""The objects that the benchmarks create."""

import json
from datetime import UTC, datetime
from typing import Any

from tests.support.http2 import Connection, Request

NAMESPACE = "bench"
LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"


def pod(number: int, prefix: str = "p") -> dict[str, Any]:
    """A pod that no scheduler handles, with one container, two variables and two requests."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"{prefix}-{number:06d}", "labels": {"app": "kload", "shard": str(number % 100)}},
        "spec": {
            "schedulerName": "none",
            "containers": [
                {
                    "name": "c",
                    "image": "registry.k8s.io/pause:3.10.1",
                    "env": [
                        {"name": "A", "value": "b"},
                        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                    ],
                    "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
                }
            ],
        },
    }


def unique_pod(name: str) -> dict[str, Any]:
    """A pod of the same size that is no replica of any other: its label, image and variable are its own."""
    made = pod(0)
    made["metadata"] = {"name": name, "labels": {"app": name}}
    container = made["spec"]["containers"][0]
    container["image"] = f"registry.k8s.io/{name}:1"
    container["env"][0]["value"] = name
    return made


def create_pod(number: int, prefix: str = "p", namespace: str = NAMESPACE) -> Request:
    return create(pod(number, prefix), namespace)


def create(made: dict[str, Any], namespace: str = NAMESPACE) -> Request:
    """The request that creates a pod."""
    body = json.dumps(made, separators=(",", ":")).encode()
    return Request("POST", f"/api/v1/namespaces/{namespace}/pods", body)


def create_namespace(name: str = NAMESPACE) -> Request:
    body = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}).encode()
    return Request("POST", "/api/v1/namespaces", body)


def service_account(namespace: str = NAMESPACE) -> Request:
    """The ServiceAccount that pods of a namespace need. Without controllers, nobody else creates it."""
    body = json.dumps({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}).encode()
    return Request("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", body)


def prepare_namespace(client: Connection) -> None:
    """Create the namespace and its ServiceAccount, unless they exist."""
    for each in (create_namespace(), service_account()):
        code, body = client.request(each.method, each.path, each.body)
        assert code in (201, 409), body


def now() -> str:
    """The time of a Lease's renewal."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def lease(name: str, renewed: str, namespace: str = NAMESPACE) -> dict[str, Any]:
    """A node's lease. renewed: RFC 3339 with microseconds."""
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"holderIdentity": "h", "leaseDurationSeconds": 40, "renewTime": renewed},
    }
