"""Puts the IPv6 ranges of a server's options into the store, unless the cluster already has other ranges."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from knarr.apiserver.local import Local
from knarr.client.pages import read_items
from knarr.conventions import ipv6
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.errors import NotFound
from knarr.kits.objects import Object

_SERVICE_CIDRS: Final = ("networking.k8s.io", "v1", "servicecidrs")
_NODES: Final = ("", "v1", "nodes")
_NODES_PER_PAGE: Final = 500


def read_ranges(local: Local) -> Ipv6Ranges:
    return ipv6.stored_ranges(_read_system(local), local.list(*_SERVICE_CIDRS))


def ensure_ranges(local: Local, wanted: Ipv6Ranges) -> str:
    """Add the missing IPv6 ranges. Returns why they cannot be added yet, or "" on success. Raises StatusError."""
    system = _read_system(local)
    stored = ipv6.stored_ranges(system, local.list(*_SERVICE_CIDRS))
    if other := ipv6.difference(wanted, stored):
        return other
    added = ipv6.missing(wanted, stored)
    if added.pods:
        nodes = list(_list_nodes(local))
        if obstacle := ipv6.obstacle(added, stored, nodes):
            return obstacle
        system["metadata"]["annotations"] = ipv6.annotations_with(system, added)
        local.update(system)
        for node in filter(ipv6.awaits_range, nodes):
            _write_unchanged(local, node["metadata"]["name"])
    elif overlap := ipv6.conflict(added, stored, ()):
        return overlap
    _extend_default_range(local, wanted)
    return ""


def _read_system(local: Local) -> Object:
    return local.request("get", "", "v1", "namespaces", name="kube-system")


def _extend_default_range(local: Local, wanted: Ipv6Ranges) -> None:
    default = local.request("get", *_SERVICE_CIDRS, name="kubernetes")
    if wanted.services and len(default["spec"]["cidrs"]) == 1:
        default["spec"]["cidrs"].append(str(wanted.services[0]))
        local.update(default)


def _write_unchanged(local: Local, name: str) -> None:
    """Send an empty patch for a Node. Any write of a Node triggers the allocation of its pod range."""
    with suppress(NotFound):
        local.request("patch", *_NODES, name=name, body={}, content_type="application/merge-patch+json")


def _list_nodes(local: Local) -> Iterator[Object]:
    nodes = read_items(lambda query: local.request("list", *_NODES, query=query), {"limit": str(_NODES_PER_PAGE)})
    return map(ipv6.slim_node, nodes)
