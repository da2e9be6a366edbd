"""The table `ip6 knarr-link-local`, which keeps pods from using their IPv6 link-local addresses.

The kernel gives every link such an address, even in an IPv4 cluster. Policies, quotas and firewall rules do not cover
that address, so pods may use it only for neighbour discovery. If the cluster has no IPv6 range, pods may send no IPv6
at all. No pod may act as a router. The table exists with or without policies, and IPv4 packets never enter it.
"""

from knarr.kits.system.presence import exists
from knarr.network.elements import Elements
from knarr.network.family import IPV6
from knarr.network.linux import kernel
from knarr.network.nft import PAST_THE_BRIDGE, FamilyTable, Nft

DISCOVERY = "nd-neighbor-solicit, nd-neighbor-advert"
GROUP_REPORTS = "mld-listener-report, mld-listener-done, mld2-listener-report"
"""A bridge that has a multicast querier learns from these messages which ports need a solicitation."""
ROUTER_MESSAGES = "nd-router-advert, nd-redirect, mld-listener-query"


class LinkLocalTable(FamilyTable):
    name = "knarr-link-local"

    def __init__(self, nft: Nft, bridge: str, cluster_cidr: str) -> None:
        super().__init__(nft, cluster_cidr, IPV6)
        self._bridge = bridge

    def base(self) -> list[str]:
        dual_stack = f"""
        icmpv6 type {{ {ROUTER_MESSAGES} }} drop
        icmpv6 type {{ {DISCOVERY}, {GROUP_REPORTS} }} accept
        ip6 saddr != fe80::/10 ip6 daddr != fe80::/10 accept"""
        # The hook comes before connection tracking, so a dropped packet leaves no entry.
        return self.replacement(f"""
    chain from_pods {{ {dual_stack if self.pod_ranges else ""}
        drop
    }}
    chain prerouting {{
        type filter hook prerouting priority raw;
        {PAST_THE_BRIDGE} drop
        iifname "{self._bridge}" goto from_pods
    }}
""")

    def configure(self) -> None:
        """Load the table if it is missing or out of date, unless the kernel has no IPv6. Raises NftError, OSError."""
        if exists(kernel.sysctl_path("net.ipv6")):
            self.apply(Elements())
            kernel.set_sysctl(kernel.IPV6_BRIDGE_FILTER, "1")  # Otherwise packets between pods would skip the table.
