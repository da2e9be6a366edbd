"""/knarr/v1/masters: the masters that ought to be running, so that `knarr status` on any host can ask each of them."""

import re

from knarr.apiserver.context import BuiltInRoute, RouteContext, is_on_etcd
from knarr.apiserver.http import Request, Response, answer
from knarr.apiserver.local import ANY_REVISION, list_master_nodes
from knarr.apiserver.membership import PORT_ANNOTATION, api_addresses
from knarr.conventions.node_address import node_address
from knarr.errors import StatusError

READERS = {"system:masters", "system:nodes"}


def list_masters(context: RouteContext, request: Request) -> Response:
    """GET /knarr/v1/masters: the name and API address of each master."""
    if READERS.isdisjoint(request.user.groups):
        raise StatusError.forbidden("", "", "", f"{request.user.name} cannot list the masters")
    found = _masters_with_nodes(context) if is_on_etcd(context) else {}  # etcd lists only the masters that run
    for member in context.store.members()[1]:
        for address in api_addresses([member]):
            found[member["name"]] = address
    return answer(request, {"masters": [{"name": name, "address": found[name]} for name in sorted(found)]})


def _masters_with_nodes(context: RouteContext) -> dict[str, str]:
    """The addresses of the masters' Nodes, by name."""
    found = {}
    for node in list_master_nodes(context.local, ANY_REVISION):
        recorded = node["metadata"].get("annotations", {}).get(PORT_ANNOTATION, "")
        port = recorded if re.fullmatch("[0-9]{1,5}", recorded) and int(recorded) < 1 << 16 else context.port
        if host := node_address(node):
            found[node["metadata"]["name"]] = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return found


ROUTES = [BuiltInRoute("GET", "/knarr/v1/masters", list_masters, authorizes=True)]
