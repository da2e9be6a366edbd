"""The tables `ip knarr-policies` and `ip6 knarr-policies`: the rules that are the same for all NetworkPolicies."""

from knarr.network.family import IPV4
from knarr.network.nft import PAST_THE_BRIDGE, FamilyTable
from knarr.network.pod_routes.routes import VXLAN_ID, VXLAN_PORT
from knarr.network.policy.link_local import DISCOVERY
from knarr.network.policy.policies import named_port_key


class PolicyTable(FamilyTable):
    """The table that applies NetworkPolicies to packets forwarded to and from this node's pods.

    A pod can always reach itself. The IPv6 table works without pod ranges, so it also covers pods that got their
    addresses from another network.
    """

    name = "knarr-policies"

    def base(self) -> list[str]:
        ip = self.address_family.ip
        address = self.address_family.address_type
        if self.address_family is IPV4:
            # Drop pods' packets to our VXLAN tunnel: a node would decapsulate them and trust the inner source address.
            first = f"ip saddr {{ {self.pod_ranges} }} udp dport {VXLAN_PORT} @th,96,24 {VXLAN_ID} drop"
            to_node = f"chain input {{ type filter hook input priority filter; {first}; {PAST_THE_BRIDGE} drop; }}"
        else:
            # Accept neighbour discovery, which passes through this hook, unlike ARP. A hop limit of 255 proves that the
            # packet was not routed.
            first = f"icmpv6 type {{ {DISCOVERY} }} ip6 hoplimit 255 accept"
            to_node = ""
        reach = f"{ip} daddr {{ {self.pod_ranges} }} {ip} saddr vmap @reach" if self.pod_ranges else ""
        return self.replacement(f"""
    map ingress {{ type {address} : verdict; }}
    map egress {{ type {address} : verdict; }}
    map reach {{ type {address} : verdict; }}
    set itself {{ type {address} . {address}; }}

    {to_node}
    chain forward {{
        type filter hook forward priority filter;
        {first}
        ct state established,related accept
        {ip} saddr . {ip} daddr @itself accept
        {reach}
        {ip} saddr vmap @egress
        {ip} daddr vmap @ingress
    }}
""")

    def declaration(self, name: str) -> str:
        if name.startswith("pods_"):
            return f"type {self.address_family.address_type};"
        return f"typeof {named_port_key(self.address_family)};" if name.startswith("port_") else ""
