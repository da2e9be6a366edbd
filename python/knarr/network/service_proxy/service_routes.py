"""Routes to the Service ranges, on a host without a default route.

The kernel looks for a route before it applies the Services' rules to a connection of the host itself. Without one, pods
in the host's network reach no Service. No packet to a Service takes these routes, and they vanish with the link.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping
from ipaddress import IPv4Network
from typing import Any

from knarr.client import Client
from knarr.client.resources import SERVICE_CIDRS
from knarr.conventions.node_address import node_addresses
from knarr.kits.objects import Object
from knarr.kits.tasks import Latch
from knarr.kits.ticks import until_tick
from knarr.network.linux.links import LINK, ip, list_links
from knarr.network.reconcile import CHECK_SECONDS, reconcile
from knarr.network.services import Key
from knarr.network.values import Warn, parse_each, parse_network
from knarr.network.watches import RecordEvent, Watch

OUTSIDE_ADDRESS = "192.0.2.1"  # an address for documentation, which only a default route leads to
METRIC = "65535"  # a route that the administrator adds wins


class ServiceRoutes:
    """Maintains the routes to the Service ranges. own_node: returns this node's Node object."""

    def __init__(self, client: Client, record: RecordEvent, own_node: Callable[[], Mapping[str, Any]]) -> None:
        self._own_node = own_node
        self._changed = Latch()
        self._ranges: dict[str, list[IPv4Network]] = {}
        self._watch = Watch(client, SERVICE_CIDRS, record, self._changed, self._put, self._remove)

    def _put(self, item: Object, warn: Warn) -> None:
        ranges = parse_each(parse_network, (item.get("spec") or {}).get("cidrs"), warn)
        self._ranges[item["metadata"]["name"]] = [each for each in ranges if isinstance(each, IPv4Network)]

    def _remove(self, key: Key) -> None:
        self._ranges.pop(key[1], None)

    async def run(self) -> None:
        """Maintain the routes until cancelled. The ranges are watched only once the host lacks a default route."""
        while has_route(OUTSIDE_ADDRESS):  # noqa: ASYNC110 - the kernel's table changes
            await asyncio.sleep(until_tick(CHECK_SECONDS))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch.informer.run())
            await reconcile(self._step, "add a default route", self._changed)

    async def _step(self) -> None:
        own = [each for each in node_addresses(self._own_node()) if ":" not in each]
        missing = [each for ranges in self._ranges.values() for each in ranges if not has_route(str(each[0]))]
        if own and missing and not own[0].startswith("127."):
            await asyncio.to_thread(add_routes, missing, own[0])


def has_route(address: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:  # connecting a datagram socket sends nothing
        return probe.connect_ex((address, 9)) == 0


def add_routes(ranges: list[IPv4Network], source: str) -> None:
    """Route the ranges to the DNS link, unless it is down or the host lacks `source`. Raises OSError."""
    if any("UP" in link["flags"] for link in list_links("show", LINK)):
        for each in ranges:
            ip("route", "replace", str(each), "dev", LINK, "src", source, "metric", METRIC, tolerate="Invalid prefsrc")
