"""A pod and a node for the tables of cases."""

from pathlib import Path
from typing import Any

from knarr.agent.pods.podspec import (
    NodeFacts,
)


def make(container: dict[str, Any] | None = None, **spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "p", "namespace": "ns", "uid": "u", "labels": {"a.b/c": 'x"y'}},
        "spec": {"containers": [{"name": "c", "image": "i", **(container or {})}], "nodeName": "n", **spec},
    }


def facts(**more: Any) -> NodeFacts:
    resolv = "nameserver 1.1.1.1\nsearch corp.example\noptions ndots:1 timeout:2\n"
    return NodeFacts(
        "i", "n", ("10.9.9.9",), 1 << 30, Path("/p"), Path("/l"), ("10.96.0.10",), resolv_conf=resolv, **more
    )
