"""The table `ip knarr-tunnel`, which lets only nodes send to the tunnel.

VXLAN has no authentication, and the kernel accepts VXLAN packets on every link and address. So the table requires a
node's address as the source, and this node's address as the destination. A source address can be forged, so the packet
must also come in on the link that has this node's address, or on the link that leads back to its source. Packets that
the host forwards for other hosts are left alone.

A pod's packet could pass these checks, because it leaves with its node's address or with a forged address. So pods may
send nothing to the tunnel's port on any node. The rules for pods ignore the VXLAN id: with UDP_SEGMENT, many datagrams
pass the rules as one packet, and the rules see only the first datagram's header.
"""

from collections.abc import Collection
from ipaddress import IPv4Address

from knarr.network.elements import Elements
from knarr.network.nft import PAST_THE_BRIDGE, Nft, Table
from knarr.network.pod_routes.routes import TUNNEL, VXLAN_ID, VXLAN_PORT


class TunnelGuardTable(Table):
    name = "knarr-tunnel"

    def __init__(self, nft: Nft, bridge: str) -> None:
        super().__init__(nft)
        self._bridge = bridge
        self._addresses: tuple[IPv4Address, Collection[IPv4Address]] | None = None

    def base(self) -> list[str]:
        # The reverse-path check is in the prerouting hook, because older kernels support it only there.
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
    chain input {{
        type filter hook input priority filter;
        udp dport {VXLAN_PORT} iifname {{ "{self._bridge}", "{TUNNEL}" }} drop
        udp dport {VXLAN_PORT} {PAST_THE_BRIDGE} drop
    }}
    chain forward {{
        type filter hook forward priority filter;
        udp dport {VXLAN_PORT} iifname "{self._bridge}" ip daddr @nodes drop
    }}
""")

    def configure(self, own: IPv4Address, nodes: Collection[IPv4Address]) -> None:
        """Update the table if the addresses or the kernel's copy have changed. Raises NftError."""
        if (own, nodes) != self._addresses or not (self.loaded and self._is_known_intact()):
            self.apply(Elements({"own": {str(own): ""}, "nodes": dict.fromkeys(map(str, nodes), "")}))
            self._addresses = (own, nodes)
