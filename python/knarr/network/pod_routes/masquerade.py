"""Masquerades traffic that leaves the pod network.

This traffic gets the node's address, because nobody outside knows the pods' addresses. Outside traffic gets this node's
address too if it is tunneled to another node, so that the replies return through the tunnel. Pods keep their addresses
if their range is routed, which means that the hosts' network can reach the range.

There is one table per bridge, with the bridge's name. The bridge plugin's own option (ipMasq) would run iptables
several times whenever a pod starts or stops, which delays the start by some 75 ms.
"""

import ipaddress
from collections.abc import Sequence

from knarr.network.elements import Difference, Elements
from knarr.network.family import FAMILIES, IPV4, IPV6, family_of
from knarr.network.linux.conntrack import Flow
from knarr.network.nft import LOOPBACK_GUARD, ClusterTable, Nft, run_once
from knarr.network.pod_routes.pod_ranges import parse_cluster_cidr
from knarr.network.pod_routes.routes import TUNNEL, why_outside
from knarr.network.stale_flows import delete_stale_flows

ON_LINK = {IPV4: "224.0.0.0/4", IPV6: "ff00::/8, fe80::/10"}
"""Destinations that never leave the bridge."""


def render_table(bridge: str, cidrs: Sequence[str], cluster_cidr: str, routed: Sequence[str] = ()) -> str:
    """The nftables script that replaces the masquerading table. cluster_cidr: the ranges of all pods. The IPv6 range
    may be missing until the agent has read it from the cluster. routed: the ranges that the hosts' network can reach.

    Pods may send larger packets than the tunnel allows, so the rules set the maximum segment size when a TCP connection
    starts. This table repeats the Service table's LOOPBACK_GUARD, because the first pod may start before the Service
    table is loaded.
    """
    lines = []
    reachable = [ipaddress.ip_network(each, strict=False) for each in routed]
    for cidr in cidrs:
        family = family_of(cidr)
        inside = f"{{ {family.ranges(cluster_cidr) or cidr}, {ON_LINK[family]} }}"
        if why_outside([ipaddress.ip_network(cidr)], reachable):
            lines.append(f"{family.ip} saddr {cidr} {family.ip} daddr != {inside} masquerade")
    for family in FAMILIES:
        if ranges := family.ranges(cluster_cidr):
            lines.append(f'oifname "{TUNNEL}" {family.ip} saddr != {{ {ranges} }} masquerade')
    rules = "\n        ".join(lines)
    return f"""
table inet {bridge}
delete table inet {bridge}
table inet {bridge} {{
{LOOPBACK_GUARD}
    chain postrouting {{
        type nat hook postrouting priority srcnat;
        {rules}
    }}
    chain segments {{
        type filter hook postrouting priority mangle;
        oifname "{TUNNEL}" tcp flags syn tcp option maxseg size set rt mtu
    }}
}}"""


class MasqueradeTable(ClusterTable):
    """The nftables table that masquerades a bridge's outgoing traffic."""

    family = "inet"

    def __init__(self, nft: Nft, bridge: str, cluster_cidr: str, routed: Sequence[str] = ()) -> None:
        super().__init__(nft, cluster_cidr)
        self.name = bridge
        self._routed = routed
        self._cidrs: Sequence[str] = ()

    def base(self) -> list[str]:
        return [render_table(self.name, self._cidrs, self.cluster_cidr, self._routed)]

    def changed(self, changes: Difference, replaced: bool) -> None:
        """Delete UDP flows that left the pod network while the table was missing: they would stay unmasqueraded."""
        ranges = parse_cluster_cidr(self.cluster_cidr)

        def is_pod(address: str) -> bool:
            return any(ipaddress.ip_address(address) in each for each in ranges)

        def is_stale(flow: Flow) -> bool:
            return flow.stranded and is_pod(flow.client) and not is_pod(flow.answered_by[0])

        for family in FAMILIES:
            if family.ranges(self.cluster_cidr):
                delete_stale_flows(is_stale, family)

    def configure(self, cidrs: Sequence[str]) -> None:
        """Load the table if the node's pod CIDRs or the kernel's copy have changed. Raises NftError."""
        if cidrs != self._cidrs:
            self._cidrs = cidrs
            self.loaded = False
        self.apply(Elements())


def exists(bridge: str) -> bool:
    """Whether the bridge's masquerading table exists. Raises NftError."""
    return f"table inet {bridge}" in run_once("list tables").splitlines()


def load(bridge: str, cidrs: Sequence[str], cluster_cidr: str, routed: Sequence[str] = ()) -> None:
    """Load the table into the kernel, in this network namespace. Raises NftError."""
    run_once(render_table(bridge, cidrs, cluster_cidr, routed))


def remove(bridge: str) -> None:
    """Delete the table. Does nothing if it does not exist. Raises NftError."""
    run_once(f"table inet {bridge}\ndelete table inet {bridge}")
