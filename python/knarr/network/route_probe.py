"""Finds out whether another program's routes misdirect packets, by asking the kernel where it would send a packet.

The kernel's answer obeys the rules of `ip rule`, so it covers the tables of a VPN. No packet is sent.
"""

import asyncio
import errno
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from knarr.conventions.faults import FaultType
from knarr.conventions.node_faults import DEFAULT_ROUTE_LOST, DEFAULT_ROUTE_TO_PODS, PODS_MISROUTED
from knarr.conventions.node_reports import Fields
from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick
from knarr.network.attachments import Attachment
from knarr.network.pod_routes.rtnetlink import MAIN_TABLE, Route, look_up

PERIOD_SECONDS: Final = 15.0
ROUNDS: Final = 3
"""How many rounds in a row must find the fault. knarr needs a moment to restore a route of the bridge."""
OUTSIDE_ADDRESS: Final = "203.0.113.1"  # Reserved by RFC 5737, so only a default route should match it.
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EACCES, errno.EINVAL)
"""The kernel's errors for no route at all, and for the types unreachable, prohibit and blackhole."""


def misrouted_pods(attached: Sequence[Attachment]) -> Fields | None:
    """Describe the route that diverts packets for a pod away from the bridge, if there is one. Raises OSError."""
    pod = attached[-1]
    facts = {"address": pod.address, "range": str(pod.gateway.network), "bridge": pod.bridge}
    if (route := _route_to(pod.address)) is None:
        return facts
    if (link := _link_name(route)) == pod.bridge:
        return None
    table = "main" if route.table == MAIN_TABLE else str(route.table)
    return facts | {"route": route.destination, "link": link, "table": table}


def default_route_to_pods(attached: Sequence[Attachment]) -> Fields | None:
    """Describe the default route if it leads to a pod or to the bridge; otherwise return None.

    Only the main table counts, because such a route in another table is intentional. Raises OSError.
    """
    route = _route_to(OUTSIDE_ADDRESS)
    if route is None or (route.destination, route.table) != ("0.0.0.0/0", MAIN_TABLE):
        return None
    link, bridge = _link_name(route), attached[-1].bridge
    return {"link": link, "bridge": bridge} if link in (bridge, *(each.link for each in attached)) else None


def _route_to(address: str) -> Route | None:
    try:
        return look_up(address)
    except OSError as error:
        if error.errno in _NO_ROUTE:
            return None
        raise


def _link_name(route: Route) -> str:
    """The name of the route's link; "" if it has several, or if the link has just gone."""
    try:
        return socket.if_indextoname(route.link)
    except OSError as error:
        if error.errno in (errno.ENXIO, errno.ENODEV):
            return ""
        raise


class RouteWatch:
    """Watches the routes to and from pods.

    attachments: returns the pods that ought to be reached through the bridge.
    report: called for each type of fault with the fault's fields, or with an empty list if the fault is absent.
    """

    def __init__(
        self,
        attachments: Callable[[], Sequence[Attachment]],
        report: Callable[[FaultType, Sequence[Fields]], None],
    ) -> None:
        self._attachments = attachments
        self._report = report
        self._rounds: Counter[FaultType] = Counter()
        self._uplink: str | None = None  # the link of the last default route

    async def run(self) -> None:
        while True:
            await asyncio.sleep(until_tick(PERIOD_SECONDS))
            await self.step()
            report_healthy()

    async def step(self) -> None:
        """Check the routes once. If this raises OSError, the previous report stays."""
        attached = self._attachments()
        found = await asyncio.to_thread(self._find, attached) if attached else {}
        for fault in (PODS_MISROUTED, DEFAULT_ROUTE_TO_PODS, DEFAULT_ROUTE_LOST):
            fields = found.get(fault)
            self._rounds[fault] = self._rounds[fault] + 1 if fields else 0
            if not fields:
                self._report(fault, [])
            elif self._rounds[fault] >= ROUNDS:
                self._report(fault, [fields])

    def _find(self, attached: Sequence[Attachment]) -> dict[FaultType, Fields | None]:
        """Check the routes for each type of fault.

        A missing default route is no fault if the host has never had one, because such a host is offline on purpose.
        """
        outside = _route_to(OUTSIDE_ADDRESS)
        to_pods = default_route_to_pods(attached)
        if outside is not None and not to_pods:
            self._uplink = _link_name(outside)
        lost = {"link": self._uplink} if outside is None and self._uplink is not None else None
        return {PODS_MISROUTED: misrouted_pods(attached), DEFAULT_ROUTE_TO_PODS: to_pods, DEFAULT_ROUTE_LOST: lost}
