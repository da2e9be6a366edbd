"""Keeps the kernel's routes as `routes.py` computes them, in the network namespace of the current thread.

Usually only the entries of changed nodes are written. The kernel announces every change of a route, a neighbour or a
link. All entries are read and compared only if an announcement contradicts the desired state, or was lost.
"""

import logging
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from typing import Any

from knarr.network.family import FAMILIES, IPV4, IPV6, Family, Network
from knarr.network.linux import ipv6, netlink
from knarr.network.linux.addresses import is_refresh, list_addresses
from knarr.network.linux.links import ip, ip_json, run_batch
from knarr.network.merging import Maps, MergedMaps, diff_maps
from knarr.network.pod_routes import rtnetlink, vpn
from knarr.network.pod_routes.node_link import read_link
from knarr.network.pod_routes.pod_ranges import parse_cluster_cidr
from knarr.network.pod_routes.reachability import ProbeTargets, choose_probe_targets
from knarr.network.pod_routes.routes import (
    FORWARDS,
    PROTOCOL,
    ROUTES,
    TUNNEL,
    VXLAN_ID,
    VXLAN_PORT,
    LocalNode,
    Peer,
    gateway_of,
    hardware_address,
    order_changes,
    route_entries,
    why_outside,
    why_unroutable,
)

log = logging.getLogger("knarr.network")

QUEUE_BYTES = 2 << 20
"""The netlink socket's buffer size, enough for a few thousand notifications."""
RESYNC_SECONDS = 600.0
"""All entries are also compared at this interval, in case the kernel has removed one silently."""


class Router:
    """Maintains one node's routes to the pods of other nodes."""

    def __init__(self, node: str, always_tunnel: bool) -> None:
        self._node = node
        self._always_tunnel = always_tunnel
        self._lock = threading.Lock()  # The thread of a cancelled task may still be running `apply`.
        self._peers: dict[str, Peer] = {}
        self._local_node: LocalNode | None = None
        self._cluster: list[Network] = []
        self._families: Sequence[Family] = (IPV4,)  # the cluster's address families
        self._announcements: socket.socket | None = None
        self._desired: MergedMaps[str] = MergedMaps()
        self._skipped: dict[str, str] = {}
        self._answering: dict[str, Peer] = {}  # the peers that have a route, and answer probes
        self._probe_plan: ProbeTargets | None = None
        self._unreachable: set[Network] = set()
        self.is_on_vpn: bool | None = None  # None until the first routes are in place
        self._tunnel = 0
        self._in_sync = False
        self._resync_at = 0.0
        self._alone = self._keep_foreign = self._holds_gateway = False

    def _subscribe(self, families: Sequence[Family]) -> socket.socket:
        """The socket for the kernel's announcements.

        A cluster without IPv6 does not subscribe to the announcements for IPv6.
        """
        if self._announcements is None or families != self._families:
            groups = rtnetlink.GROUPS | (rtnetlink.IPV6_GROUPS if IPV6 in families else 0)
            previous, self._announcements = self._announcements, rtnetlink.subscribe(self, groups, QUEUE_BYTES)
            self._families = families
            if previous is not None:
                previous.close()
        return self._announcements

    def apply(
        self, changed: Mapping[str, Peer | None], cluster_cidr: str, keep_foreign: bool = False
    ) -> dict[str, str]:
        """Update the kernel for the changed nodes (None means deleted). Returns the reason for each node that gets
        no route. keep_foreign: leave the routes of another pod network in place. Raises OSError."""
        with self._lock:
            in_sync, self._in_sync = self._in_sync, False
            announcements = self._subscribe(FAMILIES if IPV6.ranges(cluster_cidr) else (IPV4,))
            in_sync &= self._kernel_matches_desired(announcements) and time.monotonic() < self._resync_at
            in_sync &= keep_foreign == self._keep_foreign and not (keep_foreign and changed)
            self._keep_foreign = keep_foreign
            own = self._peers.get(self._node)
            cluster = parse_cluster_cidr(cluster_cidr)
            for name, peer in changed.items():
                self._set_peer(name, peer)
            # The only node of a cluster has nothing to do once its old routes are gone. Return early, so that such a
            # node works even if no link has its address.
            if self._node not in self._peers or (self._alone and len(self._peers) == 1):
                return {}
            self._alone = False
            in_sync &= own == self._peers[self._node] and cluster == self._cluster
            in_sync &= self._holds_gateway == self._needs_gateway()
            in_sync &= not self.is_on_vpn or all(map(self._has_fallback, filter(None, changed.values())))
            if in_sync and bool(self._tunnel) == self._desired.has_entries(FORWARDS):
                if changes := order_changes(self._desired.take() or ()):
                    rtnetlink.write(changes, self._tunnel)
                    log.info("routes to other nodes' pods: changed=%d nodes=%d", len(changes), len(self._peers) - 1)
            else:
                self._resync(cluster)
            self._in_sync, self._alone = True, len(self._peers) == 1
            return dict(self._skipped)

    def probe_targets(self) -> ProbeTargets:
        """What to probe: nothing until the routes are in place, and while another pod network is in use."""
        with self._lock:
            if self._local_node is None or not self._in_sync or self._keep_foreign:
                return ProbeTargets()
            self._probe_plan = self._probe_plan or choose_probe_targets(
                self._node, self._local_node, self._answering.values()
            )
            return self._probe_plan

    def node_addresses(self) -> tuple[IPv4Address | None, list[IPv4Address]]:
        """This node's address, if its Node has one, and the addresses of all nodes."""
        with self._lock:
            own = self._peers.get(self._node)
            return own.address if own else None, [peer.address for peer in self._peers.values()]

    def _set_peer(self, name: str, peer: Peer | None) -> None:
        if self._peers.get(name) == peer:
            return
        if peer is None:
            del self._peers[name]
        else:
            self._peers[name] = peer
        self._wanted_routes_to(name)

    def _wanted_routes_to(self, name: str) -> None:
        self._skipped.pop(name, None)
        peer = self._peers.get(name)
        entries = {}
        if peer is not None and self._local_node is not None and name != self._node:
            if why := why_unroutable(self._local_node, peer, self._cluster):
                self._skipped[name] = why
            else:
                if self._local_node.ipv6_ranges and (why := why_outside(peer.ipv6_ranges, self._cluster)):
                    self._skipped[name] = why
                    peer = peer._replace(ipv6_ranges=())  # The peer's IPv4 pods stay reachable.
                entries = route_entries(self._local_node, peer)
        self._desired.put((name,), entries)
        self._probe_plan = None
        self._answering.pop(name, None)
        if entries and peer is not None and peer.link is not None and peer.link.answers_probes:
            self._answering[name] = peer

    def _has_fallback(self, peer: Peer) -> bool:
        return any(peer.address in each for each in self._unreachable)

    def _needs_gateway(self) -> bool:
        return bool(self._answering) and not self._keep_foreign

    def _resync(self, cluster: list[Network]) -> None:
        own = self._peers[self._node]
        if IPV6 not in self._families:
            own = own._replace(ipv6_ranges=())
        local_node = read_local_node(own, self._always_tunnel)
        if (local_node, cluster) != (self._local_node, self._cluster):
            self._local_node, self._cluster, self._desired = local_node, cluster, MergedMaps()
            for name in self._peers:
                self._wanted_routes_to(name)
        self._desired.take()
        self._holds_gateway = self._needs_gateway()
        is_encrypted = local_node.is_on_vpn and not self._keep_foreign
        addresses = [peer.address for peer in self._peers.values()]
        self._unreachable = {*cluster, *vpn.node_ranges(local_node, addresses)} if is_encrypted else set()
        for family in self._families:
            vpn.set_unreachable(self._unreachable, family)
            ranges = local_node.ranges_of(family)
            hold_gateway(gateway_of(ranges) if ranges and self._holds_gateway else "", family)
        self.is_on_vpn = is_encrypted
        self._tunnel = resync_routes(local_node, self._desired.whole(), self._keep_foreign, self._families)
        self._resync_at = time.monotonic() + RESYNC_SECONDS

    def _kernel_matches_desired(self, subscription: socket.socket) -> bool:
        """Whether the kernel is in the desired state, judging by its announcements since the last call.

        The announcements include our own writes.
        """
        announcements = netlink.read_notifications(subscription)
        if announcements is None:
            return False
        latest = {}
        for kind, body in announcements:
            # A change of a link or an address may need a resync, because the kernel silently removes the routes of a
            # link that goes down or loses its IPv4 address.
            if kind in (rtnetlink.NEW_ADDRESS, rtnetlink.DELETE_ADDRESS) and not is_refresh(kind, body):
                (link,) = rtnetlink.LINK_INDEX.unpack_from(body)
                if body[0] != socket.AF_INET6 or link == self._tunnel:
                    return False
            if kind in (rtnetlink.NEW_LINK, rtnetlink.DELETE_LINK):
                (link,) = rtnetlink.LINK_INDEX.unpack_from(body)
                if self._local_node is None or link == self._tunnel or link in self._local_node.links:
                    return False
            elif entry := rtnetlink.parse_entry(kind, body, self._tunnel):
                latest[entry.map, entry.key] = entry.value
        # Our unreachable routes appear in `latest` only when they are deleted.
        if any((ROUTES, str(each)) in latest for each in self._unreachable):
            return False
        return all(self._desired.get(*key) == value for key, value in latest.items())


def resync_routes(local_node: LocalNode, desired: Maps[str], keep_foreign: bool, families: Sequence[Family]) -> int:
    """Compare all of the kernel's entries with the desired ones, and correct them. Returns the index of the tunnel's
    link, or 0. Raises OSError."""
    needs_tunnel = bool(desired.get(FORWARDS))
    tunnel = ip_json("-details", "address", "show", "dev", TUNNEL)
    if tunnel and not (needs_tunnel and is_expected_tunnel(tunnel[0], local_node)):
        ip("link", "delete", TUNNEL)
        tunnel = []
    if needs_tunnel and not tunnel:
        try:
            make_tunnel(local_node)
        except OSError:
            # Still write the direct routes, which need no tunnel.
            direct = {network: via for network, via in desired[ROUTES].items() if not via.endswith(TUNNEL)}
            rtnetlink.write(order_changes(diff_maps(rtnetlink.read(0, families), {ROUTES: direct})), 0, keep_foreign)
            raise
    if needs_tunnel:
        adjust_tunnel(tunnel[0] if tunnel else None, local_node)
    index = rtnetlink.link_index(TUNNEL)
    if changes := order_changes(diff_maps(rtnetlink.read(index, families), desired)):
        rtnetlink.write(changes, index, keep_foreign)
        log.info("routes to other nodes' pods compared with the kernel's: changed=%d", len(changes))
    return index


def read_local_node(own: Peer, always_tunnel: bool) -> LocalNode:
    """Read the subnet and MTU of the link with the node's address. Raises OSError if there is no such link."""
    link = read_link(str(own.address), always_tunnel=False)
    if link is None:
        raise OSError(f"no link in this network namespace has the node's address, {own.address}")
    links = tuple(other["ifindex"] for other in ip_json("-4", "address", "show", "to", str(link.subnet)))
    local_node = LocalNode(own.address, own.ranges, link.subnet, link.mtu, always_tunnel, links, link.needs_tunnel)
    if not own.ipv6_ranges:
        return local_node
    index = next((each.link for each in list_addresses() if each.address == str(own.address)), 0)
    return local_node._replace(ipv6_ranges=own.ipv6_ranges, ipv6=own.link.ipv6 if own.link else None, link=index)


def hold_gateway(gateway: str, family: Family = IPV4) -> None:
    """Add a local route for the gateway address, and remove the route of any earlier gateway.

    Probes need this address even before the first pod starts, when the bridge does not exist yet.
    Raises OSError.
    """
    ours = f"table local proto {PROTOCOL}"
    held = {route["dst"] for route in ip_json(f"-{family.version}", "route", "show", *ours.split())}
    commands = [f"route delete local {each} {ours}" for each in held - {gateway}]
    if gateway and gateway not in held:
        commands.append(f"route append local {gateway} dev lo {ours}")
    run_batch("ip", commands)


def is_expected_tunnel(tunnel: dict[str, Any], local_node: LocalNode) -> bool:
    """Whether the tunnel link is the same as `make_tunnel` would create, except for what `adjust_tunnel` corrects."""
    addresses = {each.get("local") for each in tunnel["addr_info"] if each["family"] == "inet"}
    data = tunnel.get("linkinfo", {}).get("info_data", {})
    return (
        data.get("local") == str(local_node.address)
        and "UP" in tunnel["flags"]
        and tunnel["address"] == hardware_address(local_node.address)
        and addresses == {str(local_node.ranges[0].network_address)}
    )


def make_tunnel(local_node: LocalNode) -> None:
    """Create the VXLAN link.

    The link gets the unused first address of the pod range. The node uses that source address to reach remote pods.
    """
    hardware = hardware_address(local_node.address)
    mtu = local_node.tunnel_mtu
    kind = f"vxlan id {VXLAN_ID} local {local_node.address} dstport {VXLAN_PORT} nolearning"
    run_batch(
        "ip",
        [
            f"link add {TUNNEL} address {hardware} mtu {mtu} type {kind}",
            f"address add {local_node.ranges[0].network_address}/32 dev {TUNNEL}",
            f"link set {TUNNEL} up",
        ],
    )


def adjust_tunnel(found: dict[str, Any] | None, local_node: LocalNode) -> None:
    """Correct the MTU and the IPv6 address without interrupting traffic. found: None for a new link.

    The link gets the address of the node's IPv6 gateway. Unlike with IPv4, it cannot use the first address of the
    range, because that is the anycast address of the subnet's routers.
    """
    if found is not None and found["mtu"] != local_node.tunnel_mtu:
        ip("link", "set", TUNNEL, "mtu", str(local_node.tunnel_mtu))
    if not local_node.ipv6_ranges:
        return
    ipv6.prepare_own_link(TUNNEL)
    gateway = gateway_of(local_node.ipv6_ranges)
    index = rtnetlink.link_index(TUNNEL)
    held = {each.address for each in list_addresses(IPV6) if each.link == index and each.prefix == IPV6.bits}
    commands = [f"address delete {each}/128 dev {TUNNEL}" for each in held - {gateway}]
    if gateway not in held:
        commands.append(f"address add {gateway}/128 dev {TUNNEL} nodad noprefixroute")
    run_batch("ip", commands)


def remove() -> None:
    """Delete our routes and the tunnel from this network namespace. Idempotent. Raises OSError."""
    ip("route", "flush", "proto", str(PROTOCOL))
    hold_gateway("")
    if ipv6.is_in_kernel():
        ip("-6", "route", "flush", "proto", str(PROTOCOL))
        hold_gateway("", IPV6)
    ip("link", "delete", TUNNEL, tolerate="Cannot find device")
