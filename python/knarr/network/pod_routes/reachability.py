"""Finds out whether this node's pods reach the pods of a few other nodes, and if not, the likely cause.

The result is only a report for `knarr status` and `knarr why`. It never makes a node NotReady.
"""

import asyncio
import heapq
import logging
import zlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from knarr.client import ApiError, Client, NotFound
from knarr.client.resources import NODES
from knarr.conventions.node_reports import Fields
from knarr.kits.objects import is_ready
from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick
from knarr.network.family import IPV4, IPV6, family_of
from knarr.network.linux import ipv6
from knarr.network.pod_routes import probes
from knarr.network.pod_routes.probes import Answers, Target
from knarr.network.pod_routes.routes import TUNNEL_BYTES, VXLAN_PORT, LocalNode, Peer, direct_route, gateway_of

log = logging.getLogger("knarr.network")

PERIOD_SECONDS = 15.0
PEERS_MAX = 5
"""Each node probes its successors on a ring. So a broken node is reported by this many others, not by all."""
ROUNDS = 3
"""How many rounds in a row must show a fault. A new peer needs a moment for its routes."""
SILENT_ROUNDS = 8
"""How many rounds must show a fault for a host that does not answer at all.

If it is dead, its Node is NotReady by then.
"""


class ProbeTargets(NamedTuple):
    gateway: str = ""  # this node's gateway
    targets: Sequence[Target] = ()
    ipv6_gateway: str = ""


class Fault(Enum):
    PATH = "path"  # The host answers, but nothing passes on the pods' path.
    SIZE = "size"  # Only small packets pass.
    SILENT = "silent"  # The host does not answer.


def choose_probe_targets(name: str, here: LocalNode, peers: Iterable[Peer]) -> ProbeTargets:
    """Choose the peers that the node `name` should probe.

    peers: the nodes that answer probes, and that this node has a route to.
    """
    own = zlib.crc32(name.encode())
    targets = []
    for peer in heapq.nsmallest(PEERS_MAX, peers, key=lambda peer: (zlib.crc32(peer.name.encode()) - own) % 2**32):
        for family in here.families:
            if ranges := peer.ranges_of(family):
                is_tunneled = not direct_route(here, peer, family)
                size = min(here.mtu, peer.link.mtu if peer.link else here.mtu) - (TUNNEL_BYTES if is_tunneled else 0)
                size = size if family is IPV4 else max(size, ipv6.MTU_MIN)
                targets.append(Target(peer.name, str(peer.address), gateway_of(ranges), size, is_tunneled))
    return ProbeTargets(
        gateway_of(here.ranges), sorted(targets), gateway_of(here.ipv6_ranges) if here.ipv6_ranges else ""
    )


def judge(answers: Answers) -> Fault | None:
    if answers.large:
        return None
    if answers.small:
        return Fault.SIZE
    if answers.tcp:
        return None
    if not answers.host:
        return Fault.SILENT
    # It is no fault if the peer's agent has stopped: `knarr down` removes the routes while the Node is still Ready.
    return Fault.PATH if answers.agent else None


def describe(faults: Mapping[Target, Fault]) -> list[Fields]:
    """The report's fields for the first fault, naming all peers that have it; empty if there is no fault."""
    if not faults:
        return []
    # Report IPv4 faults first, because an IPv4 fault usually explains the same peer's IPv6 fault.
    faults = {target: fault for target, fault in faults.items() if family_of(target.gateway) is IPV4} or faults
    first, fault = min(faults.items(), key=lambda item: item[0])
    alike = [each.name for each in sorted(faults) if (faults[each], each.is_tunneled) == (fault, first.is_tunneled)]
    fields = {
        "symptom": fault.value,
        "peers": ", ".join(alike),
        "family": "IPv6" if family_of(first.gateway) is IPV6 else "IPv4",
        "address": first.address,
        "packetBytes": str(first.packet_bytes),
    }
    return [fields | {"tunnelPort": str(VXLAN_PORT)} if first.is_tunneled else fields]


class Reachability:
    """Probes other nodes periodically.

    report: called with the fields of each new fault, or with an empty list if there is no fault.
    """

    def __init__(
        self,
        client: Client,
        choose_targets: Callable[[], Awaitable[ProbeTargets]],
        report: Callable[[Sequence[Fields]], None],
    ) -> None:
        self._client = client
        self._choose_targets = choose_targets
        self._report = report
        self._streaks: dict[tuple[Target, Fault], int] = {}
        self._reported: list[Fields] | None = None

    async def run(self) -> None:
        while True:
            await asyncio.sleep(until_tick(PERIOD_SECONDS))
            await self.step()
            report_healthy()

    async def step(self) -> None:
        """Run one round of probes. If the round cannot be completed, the previous report stays."""
        source, targets, ipv6_source = await self._choose_targets()
        try:
            answers = await probes.probe(source, targets, ipv6_source) if targets else {}
            suspects = [(target, fault) for target, each in answers.items() if (fault := judge(each))]
            faults = [(target, fault) for target, fault in suspects if await self._is_ready(target.name)]
        except (OSError, ApiError) as error:
            log.debug("could not check the path to other nodes' pods: error=%s", error)
            return
        self._streaks = {each: self._streaks.get(each, 0) + 1 for each in faults}
        lasting = {
            target: fault
            for (target, fault), rounds in self._streaks.items()
            if rounds >= (SILENT_ROUNDS if fault is Fault.SILENT else ROUNDS)
        }
        if self._reported is None and faults and not lasting:
            return  # The faults are not confirmed yet, so keep the report from before the agent restarted.
        if (found := describe(lasting)) != self._reported:
            if found or self._reported:
                log.warning("the path to other nodes' pods has changed: problem=%s", found or "none")
            self._reported = found
            self._report(found)

    async def _is_ready(self, name: str) -> bool:
        try:
            node = await self._client.get(NODES, name)
        except NotFound:
            return False
        return is_ready(node)
