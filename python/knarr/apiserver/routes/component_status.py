"""componentstatuses: the health of this master's scheduler, controllers and store, under Kubernetes' names for them.

Source: kubernetes `pkg/registry/core/componentstatus`.
"""

from dataclasses import replace
from typing import Final

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer, wants_table
from knarr.apiserver.list_options import check_list_options
from knarr.errors import StatusError
from knarr.kits.objects import Object
from knarr.values import selector_matches

_PATH: Final = "/api/v1/componentstatuses"
_WARNING: Final = '299 - "v1 ComponentStatus is deprecated in v1.19+"'
_COLUMNS: Final = {
    "Name": "Name must be unique within a namespace.",
    "Status": "Status of the component conditions",
    "Message": "Message of the component conditions",
    "Error": "Error of the component conditions",
}


def list_statuses(context: RouteContext, request: Request) -> Response:
    check_list_options(request)
    labels, fields = (request.query.get(name, "") for name in ("labelSelector", "fieldSelector"))
    try:
        items = [
            each
            for name, each in _statuses(context).items()
            if selector_matches(labels, None) and selector_matches(fields, {"metadata.name": name})
        ]
    except ValueError as error:
        raise StatusError.bad_request(str(error)) from None
    return _respond_with_warning(
        request, {"kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {}, "items": items}, items
    )


def get_status(context: RouteContext, request: Request) -> Response:
    found = _statuses(context).get(request.params["name"])
    if found is None:
        raise StatusError.not_found("", "componentstatus", request.params["name"])
    return _respond_with_warning(request, {"kind": "ComponentStatus", "apiVersion": "v1"} | found, [found])


def _statuses(context: RouteContext) -> dict[str, Object]:
    has_controllers = context.controllers_in_process or context.gateway.has_controllers()
    checks = (
        ("controller-manager", has_controllers, "no controllers are connected to this master"),
        ("scheduler", context.scheduler is not None, "the scheduler has not started"),
        ("etcd-0", context.store.standing()["serves"], "the store has no leader, or is catching up"),
    )
    return {
        name: {
            "metadata": {"name": name},
            "conditions": [{"type": "Healthy", "status": str(healthy), "message": "ok" if healthy else problem}],
        }
        for name, healthy, problem in checks
    }


def _respond_with_warning(request: Request, document: Object, items: list[Object]) -> Response:
    response = answer(request, _to_table(items), protobuf=False) if wants_table(request) else answer(request, document)
    return replace(response, headers={"warning": _WARNING})


def _to_table(items: list[Object]) -> Object:
    columns = [
        {"name": name, "type": "string", "format": "name" if name == "Name" else "", "description": text, "priority": 0}
        for name, text in _COLUMNS.items()
    ]
    rows = []
    for item in items:
        (condition,) = item["conditions"]
        health = "Healthy" if condition["status"] == "True" else "Unhealthy"
        head = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": item["metadata"]}
        rows.append({"cells": [item["metadata"]["name"], health, condition["message"], ""], "object": head})
    return {"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {}, "columnDefinitions": columns, "rows": rows}


ROUTES = [BuiltInRoute("GET", _PATH, list_statuses), BuiltInRoute("GET", f"{_PATH}/{{name}}", get_status)]
