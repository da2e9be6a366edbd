"""metrics.k8s.io: current resource usage for `kubectl top` and autoscalers, in the same format as metrics-server.

The gateway does not call these routes while an APIService assigns the group to another server.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer, answer_list, wants_table
from knarr.apiserver.list_options import check_list_options
from knarr.apiserver.running_pods import RunningPod, get_running, list_running
from knarr.apiserver.usage import NodeUsage, ResourceUsage, Window, hollow_usage, is_hollow
from knarr.codec import Quantity, json_loads
from knarr.errors import StatusError
from knarr.kits import clock
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time

GROUP: Final = "metrics.k8s.io"
_VERSIONS: Final = ("v1", "v1beta1")
_SELECTOR_PARAMETERS: Final = ("labelSelector", "fieldSelector")
_RESOURCES: Final = ("cpu", "memory")
_NODES_READ_SINGLY_MAX: Final = 1000


def list_nodes(context: RouteContext, request: Request) -> Response:
    listed = context.local.request("list", "", "v1", "nodes", query=_selector_params(request))["items"]
    return _list_response(request, "NodeMetricsList", _node_metrics(context, listed))


def get_node(context: RouteContext, request: Request) -> Response:
    name = request.params["name"]
    found = next(_node_metrics(context, [context.local.request("get", "", "v1", "nodes", name=name)]), None)
    return _object_response(request, "NodeMetrics", "nodes", name, found)


def list_pods(context: RouteContext, request: Request) -> Response:
    """GET .../pods, for all namespaces or one"""
    namespace = request.params.get("namespace", "")
    listed = list(list_running(context.local, namespace, _selector_params(request)))
    return _list_response(request, "PodMetricsList", _pod_metrics(context, listed))


def get_pod(context: RouteContext, request: Request) -> Response:
    namespace, name = request.params["namespace"], request.params["name"]
    found = next(_pod_metrics(context, get_running(context.local, namespace, name)), None)
    return _object_response(request, "PodMetrics", "pods", f"{namespace}/{name}", found)


def _api_version(request: Request) -> str:
    return f"{GROUP}/{request.params['version']}"


def _route(version: str, path: str, handler: Callable[[RouteContext, Request], Response]) -> BuiltInRoute:
    def handle(context: RouteContext, request: Request) -> Response:
        if context.is_disabled("metrics"):
            raise StatusError("the built-in metrics are off: see the setting `disable`", code=404, reason="NotFound")
        return handler(context, replace(request, params={**request.params, "version": version}))

    return BuiltInRoute("GET", f"/apis/{GROUP}/{version}/{path}", handle)


def _selector_params(request: Request) -> dict[str, str]:
    check_list_options(request)
    return {key: request.query[key] for key in _SELECTOR_PARAMETERS if request.query.get(key)}


def _node_metrics(context: RouteContext, listed: list[Object]) -> Iterator[Object]:
    used = context.usage.of(each for each in listed if not is_hollow(each))
    hollow_usages: dict[str, list[ResourceUsage]] = {each["metadata"]["name"]: [] for each in listed if is_hollow(each)}
    if hollow_usages:
        query = {} if len(hollow_usages) > 1 else {"fieldSelector": f"spec.nodeName={next(iter(hollow_usages))}"}
        for running in list_running(context.local, "", query):
            if running.node in hollow_usages:
                hollow_usages[running.node] += [hollow_usage(running.annotations)] * len(running.containers)
    for each in listed:
        name = each["metadata"]["name"]
        if name in hollow_usages:
            uses = hollow_usages[name]
            total = ResourceUsage(sum(use.cpu for use in uses), sum(use.memory for use in uses))
            yield _metrics_header(each["metadata"]) | {"usage": _format_usage(total)}
        elif name in used and (use := used[name].node) is not None:
            yield _metrics_header(each["metadata"], used[name].window()) | {"usage": _format_usage(use)}


def _pod_metrics(context: RouteContext, listed: list[RunningPod]) -> Iterator[Object]:
    nodes_by_name = {each["metadata"]["name"]: each for each in _nodes_by_name(context, {each.node for each in listed})}
    used = context.usage.of(each for each in nodes_by_name.values() if not is_hollow(each))
    for each in listed:
        node = nodes_by_name.get(each.node)
        if node is None or not each.containers:
            continue
        if is_hollow(node):
            containers = [
                {"name": name, "usage": _format_usage(hollow_usage(each.annotations))} for name in each.containers
            ]
            yield _metrics_header(_metadata(each)) | {"containers": containers}
        elif (node_usage := used.get(node["metadata"]["name"])) and (found := _real_pod_metrics(each, node_usage)):
            yield found


def _nodes_by_name(context: RouteContext, names: set[str]) -> list[Object]:
    """The Nodes with these names. They are usually few, so they are read one by one."""
    few = len(names) <= _NODES_READ_SINGLY_MAX
    queries = [{"fieldSelector": f"metadata.name={name}"} for name in names] if few else [{}]
    pages = (context.local.request("list", "", "v1", "nodes", query=query) for query in queries)
    return [each for page in pages for each in page["items"] if each["metadata"]["name"] in names]


def _real_pod_metrics(pod: RunningPod, node_usage: NodeUsage) -> Object | None:
    """The metrics of a pod's running containers; None if any container has no metrics yet."""
    keys = [(pod.namespace, pod.name, name) for name in pod.containers]
    if any(key not in node_usage.used for key in keys):
        return None
    containers = [{"name": key[2], "usage": _format_usage(node_usage.used[key])} for key in keys]
    return _metrics_header(_metadata(pod), node_usage.window(keys)) | {"containers": containers}


def _metadata(pod: RunningPod) -> Object:
    return {"name": pod.name, "namespace": pod.namespace, "labels": json_loads(pod.labels)}


def _format_usage(use: ResourceUsage) -> Object:
    return {"cpu": str(Quantity(f"{use.cpu}n")), "memory": str(Quantity.from_bytes(use.memory))}


def _metrics_header(object_meta: Object, window: Window | None = None) -> Object:
    """The metadata, timestamp and window. Without a window, as for a hollow node, the timestamp is the current time."""
    now = clock.now()
    end, seconds = (datetime.fromtimestamp(window.end, UTC), window.end - window.start) if window else (now, 0.0)
    measured = format_time(end)
    metadata: Object = {key: object_meta[key] for key in ("name", "namespace") if key in object_meta}
    metadata["creationTimestamp"] = format_time(now)
    if object_meta.get("labels"):
        metadata["labels"] = object_meta["labels"]
    return {"metadata": metadata, "timestamp": measured, "window": f"{seconds:.3f}".rstrip("0").rstrip(".") + "s"}


def _object_response(request: Request, kind: str, plural: str, name: str, found: Object | None) -> Response:
    if found is None:
        raise StatusError.not_found(GROUP, plural, name)
    if wants_table(request):
        return _table_response(request, [found])
    return answer(request, {"kind": kind, "apiVersion": _api_version(request)} | found, protobuf=False)


def _list_response(request: Request, kind: str, items: Iterable[Object]) -> Response:
    if wants_table(request):
        return _table_response(request, items)
    return answer_list(request, {"kind": kind, "apiVersion": _api_version(request), "metadata": {}}, "items", items)


def _table_response(request: Request, items: Iterable[Object]) -> Response:
    """The table that `kubectl get` shows: one row with totals per object."""
    columns: list[dict[str, Any]] = [
        {"name": "Name", "type": "string", "format": "name", "description": "Name of the resource"},
        *({"name": name, "type": "string", "format": "quantity", "description": ""} for name in _RESOURCES),
        {"name": "Window", "type": "string", "format": "duration", "description": ""},
    ]
    defined = [column | {"priority": 0} for column in columns]
    head = {"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {}, "columnDefinitions": defined}
    return answer_list(request, head, "rows", map(_table_row, items))


def _table_row(item: Object) -> Object:
    uses = [item["usage"]] if "usage" in item else [each["usage"] for each in item["containers"]]
    totals = [str(sum((Quantity(use[name]) for use in uses[1:]), Quantity(uses[0][name]))) for name in _RESOURCES]
    head = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": item["metadata"]}
    return {"cells": [item["metadata"]["name"], *totals, item["window"]], "object": head}


_HANDLERS: Final = {
    "nodes": list_nodes,
    "nodes/{name}": get_node,
    "pods": list_pods,
    "namespaces/{namespace}/pods": list_pods,
    "namespaces/{namespace}/pods/{name}": get_pod,
}
ROUTES = [_route(version, path, handler) for version in _VERSIONS for path, handler in _HANDLERS.items()]
