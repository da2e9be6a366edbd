"""Masquerades traffic that leaves the pod network: it gets the node's address, because nobody outside knows the
pods' addresses. Traffic from outside that goes through a tunnel to another node gets this node's address too, so
that the replies return through the tunnel.

There is one table per bridge, with the bridge's name. The bridge plugin's own option (ipMasq) would run iptables
several times whenever a pod starts or stops, which delays the start by some 75 ms.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from knarr.network.elements import Difference, Elements
from knarr.network.nft import LOOPBACK_GUARD, ClusterTable, Nft, run_once
from knarr.network.pod_routes.pod_ranges import parse_cluster_cidr
from knarr.network.pod_routes.routes import TUNNEL
from knarr.network.stale_flows import delete_stale_flows

MULTICAST = {4: "224.0.0.0/4", 6: "ff00::/8"}


def render_table(bridge: str, cidrs: Sequence[str], cluster_cidr: str) -> str:
    """The nftables script that replaces the masquerading table. cluster_cidr: the ranges of all pods.

    Pods may send larger packets than the tunnel allows, so the rules set the maximum segment size when a TCP connection
    starts. The table of Services has the loopback guard too, but may be loaded after the first pod has started.
    """
    lines = []
    for cidr in cidrs:
        version = ipaddress.ip_network(cidr).version
        family = "ip" if version == 4 else "ip6"
        whole = cluster_cidr if version == 4 else cidr
        inside = f"{{ {whole}, {MULTICAST[version]} }}"
        lines.append(f"{family} saddr {cidr} {family} daddr != {inside} masquerade")
    return f"""
table inet {bridge}
delete table inet {bridge}
table inet {bridge} {{
{LOOPBACK_GUARD}
    chain postrouting {{
        type nat hook postrouting priority srcnat;
        {"; ".join(lines)}
        oifname "{TUNNEL}" ip saddr != {{ {cluster_cidr} }} masquerade
    }}
    chain segments {{
        type filter hook postrouting priority mangle;
        oifname "{TUNNEL}" tcp flags syn tcp option maxseg size set rt mtu
    }}
}}"""


class MasqueradeTable(ClusterTable):
    """The nftables table that masquerades a bridge's outgoing traffic."""

    family = "inet"

    def __init__(self, nft: Nft, bridge: str, cluster_cidr: str) -> None:
        super().__init__(nft, cluster_cidr)
        self.name = bridge
        self._cidrs: Sequence[str] = ()

    def base(self) -> list[str]:
        return [render_table(self.name, self._cidrs, self.cluster_cidr)]

    def changed(self, changes: Difference, replaced: bool) -> None:
        """Delete UDP flows that left the pod network while the table was missing: they would stay unmasqueraded."""
        ranges = parse_cluster_cidr(self.cluster_cidr)

        def is_pod(address: str) -> bool:
            return any(ipaddress.ip_address(address) in each for each in ranges)

        delete_stale_flows(lambda flow: flow.stranded and is_pod(flow.client) and not is_pod(flow.answered_by[0]))

    def configure(self, cidrs: Sequence[str]) -> None:
        """Load the table if the node's pod CIDRs or the kernel's copy have changed. Raises NftError."""
        if cidrs != self._cidrs:
            self._cidrs = cidrs
            self.loaded = False
        self.apply(Elements())


def exists(bridge: str) -> bool:
    """Whether the bridge's masquerading table exists. Raises NftError."""
    return f"table inet {bridge}" in run_once("list tables").splitlines()


def load(bridge: str, cidrs: Sequence[str], cluster_cidr: str) -> None:
    """Load the table into the kernel, in this network namespace. Raises NftError."""
    run_once(render_table(bridge, cidrs, cluster_cidr))


def remove(bridge: str) -> None:
    """Delete the table. Does nothing if it does not exist. Raises NftError."""
    run_once(f"table inet {bridge}\ndelete table inet {bridge}")
