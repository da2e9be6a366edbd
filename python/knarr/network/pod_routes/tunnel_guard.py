"""The table `ip knarr-tunnel`, which lets only nodes send to the tunnel.

VXLAN has no authentication, and the kernel takes its packets on every link and address. So a packet must go from a
node's address to this node's. A source address can be forged, so the packet must also come in on the link that has this
node's address, or on the link that leads back to its source. Packets that the host only forwards are left alone.
"""

from __future__ import annotations

from collections.abc import Collection
from ipaddress import IPv4Address

from knarr.network.elements import Elements
from knarr.network.nft import Table
from knarr.network.pod_routes.routes import VXLAN_ID, VXLAN_PORT


class TunnelGuardTable(Table):
    name = "knarr-tunnel"
    _addresses: tuple[IPv4Address, Collection[IPv4Address]] | None = None

    def base(self) -> list[str]:
        # Older kernels look up the way back only in this hook.
        return self.replacement(f"""
    set own {{ type ipv4_addr; }}
    set nodes {{ type ipv4_addr; }}

    chain to_tunnel {{
        ip daddr != @own drop
        ip saddr != @nodes drop
        fib daddr . iif type local accept
        fib saddr . iif oif missing drop
    }}
    chain prerouting {{
        type filter hook prerouting priority filter;
        udp dport {VXLAN_PORT} @th,96,24 {VXLAN_ID} fib daddr type != unicast goto to_tunnel
    }}
""")

    def configure(self, own: IPv4Address, nodes: Collection[IPv4Address]) -> None:
        """Update the table if the addresses or the kernel's copy have changed. Raises NftError."""
        if (own, nodes) != self._addresses or not (self.loaded and self._is_known_intact()):
            self.apply(Elements({"own": {str(own): ""}, "nodes": dict.fromkeys(map(str, nodes), "")}))
            self._addresses = (own, nodes)
