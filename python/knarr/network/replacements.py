"""Recognizes other service proxies and policy engines by their links, tables and chains."""

import shutil
import socket
from collections.abc import Collection
from pathlib import Path
from typing import Literal, NamedTuple

from knarr.kits.system.presence import exists
from knarr.network.linux import netlink
from knarr.network.linux.links import run
from knarr.network.pod_routes.rtnetlink import link_index
from knarr.network.services import Key

GET_TABLE, GET_CHAIN = 0xA01, 0xA04
TABLE_NAME, CHAIN_NAME = 1, 3  # attributes
INET, IP = 1, 2  # families of tables
LEGACY_TABLES = Path("/proc/thread-self/net/ip_tables_names")
IPVS_LINK, CILIUM_LINK = "kube-ipvs0", "cilium_host"
ENFORCING_NETWORKS = {
    "cali": "Calico",
    "vxlan.calico": "Calico",
    "cilium_": "Cilium",
    "antrea-": "Antrea",
    "kube-bridge": "kube-router",
    "ovn": "OVN",
}
"""The pod networks that enforce policies themselves, by the prefixes of their links."""


Part = Literal["service-proxy", "network-policy", "load-balancer", "dns", "port-guard"]
"""The parts of the network whose conflicts and gaps a node reports."""


class Survey(NamedTuple):
    """The other service proxies and policy engines whose links or rules were found in this network namespace."""

    kube_proxy_rules: str
    policy_engine: str
    has_ipvs: bool
    has_cilium: bool


def survey(other_network: bool) -> Survey:
    """Search the kernel for other service proxies and policy engines. Raises OSError.

    other_network: True if pods do not use knarr's network. Only then are the links of other pod networks considered.
    """
    engine = (other_network and enforcing_network()) or policy_engine()
    return Survey(
        kube_proxy_rules(), engine, bool(link_index(IPVS_LINK)), other_network and bool(link_index(CILIUM_LINK))
    )


def describe(others: Survey, disabled: Collection[str], has_policies: bool) -> dict[Part, str]:
    """A warning for each of knarr's network parts, or "" if the part needs no warning.

    A part gets a warning if it is enabled and another program does the same job, or if it is disabled and no other
    program does the job.
    """
    messages: dict[Part, str] = {"service-proxy": "", "network-policy": "", "load-balancer": ""}
    if "service-proxy" not in disabled:
        if others.kube_proxy_rules:
            messages["service-proxy"] = f"kube-proxy has rules in {others.kube_proxy_rules}"
    elif not others.kube_proxy_rules and not others.has_cilium:
        messages["service-proxy"] = "Services may not work: neither kube-proxy nor Cilium was found"
    if "network-policy" not in disabled:
        if others.policy_engine:
            messages["network-policy"] = f"{others.policy_engine} enforces NetworkPolicies"
    elif has_policies and not others.policy_engine:
        messages["network-policy"] = "NetworkPolicies exist, but no known policy engine enforces them"
    if others.has_ipvs and "load-balancer" not in disabled:
        messages["load-balancer"] = "kube-proxy in IPVS mode takes over the nodes' addresses that a load balancer lists"
    return messages


def describe_dns(others: Survey, disabled: Collection[str], address: str, service: Key | None) -> str:
    """Like `describe`, for the cluster's DNS. service: the Service whose pods serve the DNS address."""
    if "dns" in disabled:
        if service is None:
            return f"pods cannot resolve names: no Service has the cluster IP {address} and a ready endpoint"
        return (
            "" if service[0] == "kube-system" else f"the Service {'/'.join(service)} gets the DNS queries of all pods"
        )
    if service is not None:
        return f"the endpoints of the Service {'/'.join(service)} answer the queries"
    return (
        "Cilium diverts queries before they reach the node's server, so it needs CoreDNS" if others.has_cilium else ""
    )


def enforcing_network() -> str:
    """The name of a pod network that has links here and enforces policies, or ""."""
    links = [name for _, name in socket.if_nameindex()]
    return next((name for prefix, name in ENFORCING_NETWORKS.items() if any(n.startswith(prefix) for n in links)), "")


def policy_engine() -> str:
    """The name of a program that has rules for NetworkPolicies here, on any pod network, or ""."""
    if _exists(INET, "kube-network-policies"):
        return "kube-network-policies"
    chains = {"KUBE-ROUTER-FORWARD": "kube-router", "cali-FORWARD": "Calico"}
    return next((name for chain, name in chains.items() if _has_iptables_chain("filter", chain)), "")


def kube_proxy_rules() -> str:
    """Where kube-proxy has rules, or ""."""
    if _exists(IP, "kube-proxy"):
        return "the nftables table kube-proxy"
    return "the iptables chain KUBE-SERVICES" if _has_iptables_chain("nat", "KUBE-SERVICES") else ""


def _has_iptables_chain(table: str, chain: str) -> bool:
    if _exists(IP, table, chain):
        return True
    if not exists(LEGACY_TABLES) or table not in LEGACY_TABLES.read_text().split():
        return False
    program = shutil.which("iptables-legacy") or shutil.which("iptables")
    return program is not None and run(program, "-w", "-t", table, "-S", chain).returncode == 0


def _exists(family: int, table: str, chain: str = "") -> bool:
    """Ask the kernel for one table or chain by name, which is cheap however many rules there are."""
    names = ((TABLE_NAME, table), (CHAIN_NAME, chain))
    payload = b"".join(netlink.encode_attribute(kind, f"{name}\0".encode()) for kind, name in names if name)
    with netlink.connect() as kernel:
        try:
            return any(
                netlink.netfilter_request(kernel, GET_CHAIN if chain else GET_TABLE, netlink.ACK, payload, family)
            )
        except FileNotFoundError:
            return False
