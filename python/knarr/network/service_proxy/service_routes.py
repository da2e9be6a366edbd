"""Adds routes to the Service ranges on a host without a default route, or on a VPN. Many hosts lack one for IPv6.

When the host itself opens a connection, the kernel looks for a route before it applies the Services' rules. Without a
route, pods in the host's network reach no Service. The routes only have to exist: no packet to a Service takes them.
They point to the DNS link, and are deleted with that link.

On a VPN, they keep packets to an unused Service address off the default route, which is not encrypted.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Mapping, Sequence
from ipaddress import ip_network
from typing import Any

from knarr.client import Client
from knarr.client.resources import SERVICE_CIDRS
from knarr.conventions.node_address import node_addresses
from knarr.kits.objects import Object
from knarr.kits.tasks import Latch
from knarr.kits.ticks import until_tick
from knarr.network.family import IPV4, IPV6, Family, Network, family_of
from knarr.network.linux.links import LINK, ip, list_links
from knarr.network.pod_routes import rtnetlink
from knarr.network.pod_routes.routes import PROTOCOL
from knarr.network.reconcile import CHECK_SECONDS, reconcile
from knarr.network.services import Key
from knarr.network.values import Warn, parse_each, parse_network
from knarr.network.watches import RecordEvent, Watch

OUTSIDE_ADDRESSES = {IPV4: "192.0.2.1", IPV6: "2001:db8:ffff::1"}
"""Addresses for documentation, which only a default route leads to."""
METRIC = "65535"  # a route that the administrator adds wins
FALLBACK_METRIC = "65536"


class ServiceRoutes:
    """Maintains the routes to the Service ranges."""

    def __init__(
        self,
        client: Client,
        record: RecordEvent,
        own_node: Callable[[], Mapping[str, Any]],  # returns this node's Node object
        families: Callable[[], Sequence[Family]],  # returns the families in which Services have rules
        is_on_vpn: Callable[[], bool],
    ) -> None:
        self._is_on_vpn = is_on_vpn
        self._families = families
        self._own_node = own_node
        self.changed = Latch()
        self._ranges: dict[str, tuple[Network, ...]] = {}
        self._watch = Watch(client, SERVICE_CIDRS, record, self.changed, self._put, self._remove)

    def _put(self, item: Object, warn: Warn) -> None:
        ranges = parse_each(parse_network, (item.get("spec") or {}).get("cidrs"), warn)
        self._ranges[item["metadata"]["name"]] = ranges

    def _remove(self, key: Key) -> None:
        self._ranges.pop(key[1], None)

    async def run(self) -> None:
        """Maintain the routes until cancelled. The ranges are watched only once the host needs routes."""
        while self._has_default_routes() and not self._is_on_vpn():
            await self.changed.wait(until_tick(CHECK_SECONDS))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch.informer.run())
            await reconcile(self._step, "add a default route", self.changed)

    def covers_all_ranges(self) -> bool:
        """Whether the ranges are known, and none of them takes the default route."""
        ranges = (each for family in self._families() for each in self._ranges_of(family))
        return self._watch.informer.synced.is_set() and all(map(has_own_route, ranges))

    def _ranges_of(self, family: Family) -> list[Network]:
        return [each for ranges in self._ranges.values() for each in ranges if each.version == family.version]

    def _has_default_routes(self) -> bool:
        return all(has_route(OUTSIDE_ADDRESSES[family]) for family in self._families())

    async def _step(self) -> None:
        own = IPV4.select(node_addresses(self._own_node()))
        if own and not own[0].startswith("127."):
            await self._add_missing(IPV4, "src", own[0])
        if IPV6 in self._families():  # Set no source, because the host's only IPv6 address may be on its bridge.
            await self._add_missing(IPV6)

    async def _add_missing(self, family: Family, *options: str) -> None:
        ranges = self._ranges_of(family)
        if self._is_on_vpn():
            missing = [each for each in ranges if not has_own_route(each)]
        else:
            missing = [each for each in ranges if not has_route(str(each[0]))]
        if missing:
            await asyncio.to_thread(add_routes, missing, *options, with_fallback=self._is_on_vpn())


def has_own_route(network: Network) -> bool:
    """Whether a route leads to this very range, and not to a wider one such as the default route's."""
    try:
        route = rtnetlink.look_up(str(network[0]))
    except OSError:  # There is no route, or only one that rejects.
        return False
    return ip_network(route.destination).prefixlen >= network.prefixlen


def has_route(address: str) -> bool:
    with socket.socket(family_of(address).socket_family, socket.SOCK_DGRAM) as probe:
        # Connecting a datagram socket sends nothing. EADDRNOTAVAIL means that there is a route, but no source address.
        return probe.connect_ex((address, 9)) in (0, errno.EADDRNOTAVAIL)


def add_routes(ranges: list[Network], *options: str, with_fallback: bool = False) -> None:
    """Route the ranges to the DNS link. Raises OSError.

    Does nothing if the link is down, or if the host does not have the source address that `options` names.
    with_fallback: also add a route that rejects, because the kernel deletes the other when its source address goes.
    """
    if any("UP" in link["flags"] for link in list_links("show", LINK)):
        for each in ranges:
            ip("route", "replace", str(each), "dev", LINK, *options, "metric", METRIC, tolerate="Invalid prefsrc")
            if with_fallback:
                ip("route", "replace", "prohibit", str(each), "proto", str(PROTOCOL), "metric", FALLBACK_METRIC)
