"""Objects and views that the tests of several controllers share."""

import json
from typing import Any

from knarr._core import Ownership, View
from knarr.client.resources import (
    CONFIG_MAPS,
    NODES,
    PODS,
    REPLICA_SETS,
)
from knarr.controllers.runtime.declare import META_PATHS, Meta, Views


def meta(name: str, space: str = "n", **more: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": space, **more}}


def pod(name: str, ip: str, ready: str = "True", spec: dict[str, Any] | None = None, **more: Any) -> dict[str, Any]:
    container = {"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}
    status = {
        "phase": "Running",
        "podIPs": [{"ip": i} for i in ip.split()],
        "conditions": [{"type": "Ready", "status": ready}],
    }
    return meta(name, labels={"app": "x"}, **more) | {
        "spec": {"nodeName": "n1", "containers": [container]} | (spec or {}),
        "status": status,
    }


def catalog(ownership: Ownership | None = None, **kinds: list[dict[str, Any]]) -> Views:
    """Views whose catalog holds these objects, by plural. ownership: is joined by all of them, in this order."""
    views = Views({})
    for resource in (PODS, REPLICA_SETS, CONFIG_MAPS, NODES):
        plural, view = resource.plural, View(list(META_PATHS))
        items = [
            {"metadata": {"resourceVersion": "1", "uid": i["metadata"]["name"], **i["metadata"]}}
            for i in kinds.get(plural, [])
        ]
        view.page(json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode())
        views.catalog.entries[resource] = view.lens(Meta, META_PATHS)
        if ownership is not None:
            ownership.join(view, resource.group, resource.kind, resource.namespaced)
    views.catalog.complete = True
    return views
