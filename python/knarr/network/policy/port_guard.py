"""The table `bridge knarr-policies`, which ties each port of the bridge to the addresses of its pod.

Policies recognize pods by their addresses, so a pod may send only from its own addresses. It may send only IP and ARP,
because VLAN frames would bypass the policies. A pod may use its link-local address only for neighbour discovery, and
may advertise only its own addresses. A pod with an ingress policy receives only packets that are addressed to it,
because a broadcast would bypass the pod's chain.

A cluster without policies needs the guard too: the quotas for connections and DNS are counted by address, and a pod
could steal its neighbours' traffic by ARP spoofing. In such a cluster, pods with network privileges are exempt, so that
they can route.
"""

from collections.abc import Container, Iterable
from dataclasses import dataclass
from ipaddress import IPv6Address

from knarr.kits.objects import Object, at
from knarr.network.attachments import Attachment
from knarr.network.elements import Elements
from knarr.network.family import IPV6
from knarr.network.nft import NftError, Table
from knarr.network.policy.link_local import DISCOVERY, GROUP_REPORTS, ROUTER_MESSAGES
from knarr.network.policy.policies import short_hash
from knarr.network.policy.table import PolicyTable

UNSUPPORTED = "the kernel lacks nftables for bridges, so pods can evade NetworkPolicies with forged packets"
_NETWORK_CAPABILITIES = frozenset({"ALL", "NET_ADMIN", "NET_RAW"})
_FORWARDING_SYSCTLS = ("ip_forward", "forwarding")
IPV6_RULES = f"""
    set addresses6 {{ type ifname . ipv6_addr; }}
    set link_local {{ type ifname . ipv6_addr; }}
    map targets {{ type ifname : verdict; }}

    chain advertisement {{ iifname vmap @targets; drop; }}
    chain from_own_ipv6 {{ icmpv6 type nd-neighbor-advert goto advertisement; accept; }}
    chain ipv6_from_pod {{
        icmpv6 type {{ {ROUTER_MESSAGES} }} drop
        iifname . ip6 saddr @addresses6 goto from_own_ipv6
        icmpv6 type {{ {DISCOVERY}, {GROUP_REPORTS} }} iifname . ip6 saddr @link_local goto from_own_ipv6
        drop
    }}
    chain ipv6_to_isolated {{ icmpv6 type {{ {DISCOVERY} }} accept; oifname . ip6 daddr @addresses6 accept; drop; }}
"""


@dataclass(frozen=True, slots=True)
class TargetChain:
    """A chain that accepts neighbour advertisements whose target is one of these addresses.

    A set cannot replace this chain: older nftables has no name for the target field, and cannot look that field up in a
    set together with the port.
    """

    addresses: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"targets_{short_hash(self.addresses)}"

    def rules(self) -> list[str]:
        return [f"@th,64,128 {int(IPv6Address(each)):#x} accept" for each in self.addresses]


class PortGuardTable(Table):
    family = "bridge"
    name = PolicyTable.name
    _has_ipv6 = False

    def add_ipv6(self) -> None:
        """Include the rules for pods with an IPv6 address, from the next change on."""
        if not self._has_ipv6:
            self._has_ipv6 = True
            self.loaded = False

    def is_supported(self) -> bool:
        """Whether the kernel accepts this table. WSL2's kernel is built without CONFIG_NF_TABLES_BRIDGE."""
        try:
            self.nft.run("\n".join(self.base()), dry_run=True)
        except NftError:
            return False
        return True

    def base(self) -> list[str]:
        from_pod = "ether type ip6 iifname . ether saddr @macs goto ipv6_from_pod" if self._has_ipv6 else ""
        to_pod = "ether type ip6 oifname @isolated goto ipv6_to_isolated" if self._has_ipv6 else ""
        return self.replacement(f"""
    set ports {{ type ifname; }}
    set isolated {{ type ifname; }}
    set macs {{ type ifname . ether_addr; }}
    set addresses {{ type ifname . ipv4_addr; }}
{IPV6_RULES if self._has_ipv6 else ""}
    chain from_pod {{
        {from_pod}
        ether type != {{ ip, arp }} drop
        iifname . ether saddr != @macs drop
        iifname . ip saddr @addresses accept
        iifname . arp saddr ip @addresses iifname . arp saddr ether @macs accept
        drop
    }}
    chain prerouting {{ type filter hook prerouting priority -300; iifname @ports goto from_pod; }}
    chain forward {{
        type filter hook forward priority -200;
        oifname @isolated oifname . ip daddr != @addresses drop
        {to_pod}
    }}
""")


def may_route(pod: Object) -> bool:
    """Whether a pod asks for any of the privileges that routers, VPNs and virtual machines need.

    Pod Security `baseline` forbids all of them. NET_RAW counts only if the pod adds it explicitly, although runtimes
    also grant it by default.
    """
    spec = pod["spec"]
    if any(each["name"].endswith(_FORWARDING_SYSCTLS) for each in at(spec, "securityContext", "sysctls") or ()):
        return True
    fields = ("containers", "initContainers", "ephemeralContainers")
    for context in (each.get("securityContext") or {} for field in fields for each in spec.get(field) or ()):
        added = {name.upper().removeprefix("CAP_") for name in at(context, "capabilities", "add") or ()}
        if context.get("privileged") or added & _NETWORK_CAPABILITIES:
            return True
    return False


def port_elements(attachments: Iterable[Attachment], isolated: Container[str]) -> Elements:
    """Return the table's elements. isolated: the IPv4 addresses of the pods that have an ingress policy."""
    elements = Elements()
    for each in attachments:
        port = f'"{each.link}"'
        elements.add("ports", port)
        elements.add("macs", f"{port} . {each.mac}")
        elements.add("addresses", f"{port} . {each.address}")
        if each.address in isolated:
            elements.add("isolated", port)
        if ipv6 := IPV6.select(each.addresses):
            link_local = link_local_address(each.mac)
            targets = TargetChain((*ipv6, link_local))
            elements.chains.add(targets)
            elements.add("targets", port, f"jump {targets.name}")
            elements.add("link_local", f"{port} . {link_local}")
            for address in ipv6:
                elements.add("addresses6", f"{port} . {address}")
    return elements


def link_local_address(mac: str) -> str:
    """The address that the kernel derives from a MAC address. Source: RFC 4291, appendix A."""
    octets = bytearray.fromhex(mac.replace(":", ""))
    octets[0] ^= 0x02
    return str(IPv6Address(b"\xfe\x80" + bytes(6) + octets[:3] + b"\xff\xfe" + octets[3:]))
