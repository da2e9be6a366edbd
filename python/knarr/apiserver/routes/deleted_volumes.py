"""/knarr/v1/deleted-volumes?namespace=NAME&claims=NAME,...: which of these claims had data that was deleted.

The server asks the nodes' bins, and its history for the data that no bin has. The right to get claims is enough.

| field of the response | content |
| --- | --- |
| `claims` | a `DeletedVolume` for each such claim |
| `unreadNodes` | the nodes that have entries in their bins, but have not listed them |

An earlier namespace of the same name may have had another owner. So only a user who may list the claims of all
namespaces also gets the claims that the request does not name.
"""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from knarr import codec
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Reads, Request, Response
from knarr.apiserver.usage import fetch_from_agent, is_hollow
from knarr.errors import BadRequest, NotFound, StatusError
from knarr.kits.objects import Object, annotations_of, at, is_ready, name_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.conventions.checks import DELETED_PATH, DeletedVolume
lazy from knarr import _core

_CLAIMS: Final = "persistentvolumeclaims"
_BIN_ENTRIES: Final = "knarr.dev/bin-entries"
_NODES_AT_ONCE: Final = 16
_RESPONSE_SECONDS: Final = 10.0
_PAGE: Final = 200


def get_deleted_volumes(context: RouteContext, request: Request) -> Response:
    if not (namespace := request.query.get("namespace")):
        raise StatusError.bad_request("name a namespace")
    entries, unread_nodes = _read_bins(context)
    found = _add_bin_entries(_read_history(context, namespace), entries, namespace, _creation_time(context, namespace))
    right: dict[str, str | None] = {"verb": "list", "group": "", "resource": _CLAIMS}
    if not context.gateway.authorize(request.user, right)[0]:
        found = {name: found[name] for name in request.query.get("claims", "").split(",") if name in found}
    claims = {name: each._asdict() for name, each in found.items()}
    return Response(200, json.dumps({"claims": claims, "unreadNodes": unread_nodes}).encode())


def _add_bin_entries(
    recorded: dict[str, DeletedVolume], entries: list[Object], namespace: str, created: float
) -> dict[str, DeletedVolume]:
    """Complete the history's claims with the bins' entries. A claim's newest entry decides.

    created: when the present namespace was created. An older entry belongs to an earlier namespace.
    """
    found = dict(recorded)
    for entry in sorted(entries, key=lambda each: each["time"]):
        home, _, name = entry["claim"].partition("/")
        if home != namespace:
            continue
        if entry["reason"] == "discarded":
            found[name] = DeletedVolume("cluster", is_in_bin=True)
        elif entry["reason"] == "deleted":
            is_inherited = entry["time"] < created or (name in recorded and recorded[name].deleted_with == "namespace")
            found[name] = DeletedVolume("namespace" if is_inherited else "claim", is_in_bin=True)
    return found


def _creation_time(context: RouteContext, namespace: str) -> float:
    """When the namespace was created; infinity if it does not exist yet."""
    try:
        found = context.local.request("get", "", "v1", "namespaces", name=namespace)
    except NotFound:
        return float("inf")
    return seconds_or_zero(found["metadata"]["creationTimestamp"])


def _read_bins(context: RouteContext) -> tuple[list[Object], list[str]]:
    """The entries of all bins, and the names of the nodes whose bins cannot be read."""
    listed = context.local.request("list", "", "v1", "nodes")["items"]
    nodes = [each for each in listed if annotations_of(each).get(_BIN_ENTRIES) and not is_hollow(each)]
    with ThreadPoolExecutor(_NODES_AT_ONCE) as pool:
        bins = list(pool.map(partial(_read_bin, context), nodes))
    unread = [name_of(node) for node, entries in zip(nodes, bins, strict=True) if entries is None]
    return [each for entries in bins for each in entries or ()], unread


def _read_bin(context: RouteContext, node: Object) -> list[Object] | None:
    if not is_ready(node):
        return None
    try:
        disks = fetch_from_agent(context.pki_dir, node, "/volumes?sizes=false", response_seconds=_RESPONSE_SECONDS)
        return list(json.loads(disks)["bin"])
    except OSError, ValueError, LookupError, TypeError:
        return None


def _read_history(context: RouteContext, namespace: str) -> dict[str, DeletedVolume]:
    """The bound claims that were deleted and not created again, as far as the history reaches."""
    try:
        history = context.history.require()
    except BadRequest:  # The history is switched off.
        return {}
    if not history.sync():
        raise StatusError.unavailable("this master's history is not up to date")
    edits = _changes(history, plural="namespaces", namespace="", name=namespace, include="edits")
    namespace_deleted = next((each["revision"] for each in edits if each["verb"] == "delete"), float("inf"))
    last_changes: dict[str, Object] = {}
    created_since = set()
    for change in _changes(history, plural=_CLAIMS, namespace=namespace, include="lasting"):
        last_changes.setdefault(change["name"], change)
        if change["operation"] == "create" and change["revision"] > namespace_deleted:
            created_since.add(change["name"])
    found = {}
    for name, change in last_changes.items():
        if change["operation"] == "delete" and at(codec.json_loads(change["before"] or b"{}"), "spec", "volumeName"):
            is_inherited = change["revision"] > namespace_deleted and name not in created_since
            found[name] = DeletedVolume("namespace" if is_inherited else "claim", is_in_bin=False)
    return found


def _changes(history: _core.History, **filters: Any) -> Iterator[Object]:
    """The matching changes of the core group, newest first."""
    before = 0
    while True:
        page, before = history.changes(before=before, limit=_PAGE, **filters)
        yield from page
        if not before:
            return


ROUTES = [BuiltInRoute("GET", DELETED_PATH, get_deleted_volumes, reads=[Reads(_CLAIMS, namespace_from="namespace")])]
