"""Lets the cluster's own traffic through an iptables firewall that denies by default, such as ufw.

Accepting a packet in a table of our own does not help, because a drop in any table is final. So the rules go into the
firewall's chains, before the default deny. They follow the operator's rules, so an explicit deny still holds. On the
host itself, pods may reach only cluster DNS and the API. `ufw.py` checks the ports that lead to pods.
Each `cluster_cidr` here has the ranges of one family.
"""

import logging
import re
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Literal

from knarr.kits.system.paths import short_id
from knarr.network import docker
from knarr.network.elements import MASQUERADE
from knarr.network.family import IPV4, IPV6, Family, family_of
from knarr.network.linux import ipv6
from knarr.network.linux.links import iptables, run
from knarr.network.nft import Nft
from knarr.network.pod_routes import probes
from knarr.network.ufw import UfwTable

log = logging.getLogger("knarr.network")

ChainName = Literal["INPUT", "FORWARD", "OUTPUT"]
CHAINS: tuple[ChainName, ...] = ("INPUT", "FORWARD", "OUTPUT")
OWN_RULE = re.compile(r'--comment "knarr rule ([0-9a-f]+)"')
"""Rules are recognized by a hash in their comment, because iptables does not list them as they were written."""
DEFAULT_DENY = re.compile(r'-A \S+ (-m comment --comment ("[^"]*"|\S+) )?-j (DROP|REJECT|ufw-after-\S+)( |$)')
PING = {IPV4: "-p icmp --icmp-type echo-request", IPV6: "-p ipv6-icmp --icmpv6-type echo-request"}
DISCOVERY = tuple(f"-p ipv6-icmp --icmpv6-type neighbour-{each}" for each in ("solicitation", "advertisement"))
"""Unlike ARP, neighbour discovery passes the firewall, often with addresses that belong to no pod."""

Matches = Mapping[ChainName, Sequence[str]]
"""The packets to accept, by chain."""


def accepted_matches(cluster_cidr: str, bridge: str, dns_address: str, api_address: str) -> Matches:
    """Return the packets to accept. bridge: "" if the runtime has its own network. Each Service IP may be ""."""
    ranges = cluster_cidr.split(",")
    family = family_of(cluster_cidr)
    path_probes = (PING[family], f"-p tcp --dport {probes.PORT}")  # Other nodes send these probes to the pods' gateway.
    discovery = DISCOVERY if bridge and family is IPV6 else ()
    link = f" -i {bridge}" if bridge else ""
    services = [(address, port) for address, port in ((dns_address, 53), (api_address, 443)) if address]
    services = [(address, port) for address, port in services if family_of(address) is family]
    return {
        "INPUT": [
            *(f"-s {pods} -m conntrack --ctstate RELATED,ESTABLISHED" for pods in ranges),
            *(
                f"-s {pods}{link} -m conntrack --ctorigdst {address} --ctorigdstport {port}"
                for pods in ranges
                for address, port in services
            ),
            *(f"-d {pods} {probe}" for pods in ranges for probe in path_probes if bridge),
            *(f"-i {bridge} {each}" for each in discovery),
        ],
        "FORWARD": [
            *(f"{end} {pods}" for pods in ranges for end in ("-s", "-d")),
            f"-m mark --mark {MASQUERADE:#x}/{MASQUERADE:#x}",  # a node port whose endpoint is not in the pod network
            # Accept the rest of such a connection, because only its first packet has the mark.
            "-m conntrack --ctstate DNAT -m conntrack --ctstate RELATED,ESTABLISHED",
        ],
        "OUTPUT": [
            *(f"-d {pods}" for pods in ranges),  # probes and webhooks
            *(f"-o {bridge} {each}" for each in discovery),
        ],
    }


def needed_commands(listed: str, desired: Matches) -> list[str]:
    """Plan the commands that put our rules just before each chain's default deny. `listed` is the output of
    `iptables -S`. A chain that accepts by default gets no rules.
    """
    lines = listed.splitlines()
    commands = []
    for chain in CHAINS:
        rules = [line for line in lines if line.startswith(f"-A {chain} ")]
        ours = {index: own[1] for index, rule in enumerate(rules) if (own := OWN_RULE.search(rule))}
        others = [rule for index, rule in enumerate(rules) if index not in ours]
        position = next((index for index, rule in enumerate(others) if DEFAULT_DENY.match(rule)), len(others))
        denies = position < len(others) or f"-P {chain} DROP" in lines
        placed = dict(enumerate(desired.get(chain, ()) if denies else (), position))
        if ours != {index: short_id(match) for index, match in placed.items()}:
            commands += [rules[index].replace("-A", "-D", 1) for index in ours]
            commands += [
                f'-I {chain} {index + 1} {match} -m comment --comment "knarr rule {short_id(match)}" -j ACCEPT'
                for index, match in placed.items()
            ]
    return commands


def apply(desired: Matches, cluster_cidr: str, ports: UfwTable | None = None) -> None:
    """Install the accept rules. Does nothing on a host that does not use iptables. Raises OSError, NftError."""
    family = family_of(cluster_cidr)
    listing = iptables("-S", family=family)
    listed = listing.stdout
    # The check of ports comes first, so that no port is open in between. It stays if the rules cannot be read.
    if ports and not listing.returncode:
        ports.copy_rules(listed)
    _run_iptables_restore(needed_commands(listed, desired), family)
    if f"-N {docker.CHAIN}\n" in listed:
        docker.allow_pod_traffic(cluster_cidr)


def repair(nft: Nft, desired: Matches, cluster_cidr: str, ports: UfwTable | None = None) -> None:
    """Call `apply` again. With the nftables backend, which reports changes, do so only if the table has changed."""
    if _uses_nftables():
        nft.check_if_changed(f"{family_of(cluster_cidr).ip} filter", lambda: apply(desired, cluster_cidr, ports))
    else:
        apply(desired, cluster_cidr, ports)
    if ports:
        ports.repair()


@cache
def _uses_nftables() -> bool:
    return "nf_tables" in iptables("--version").stdout


def remove() -> None:
    """Remove our rules. Idempotent. Raises OSError."""
    for family in (IPV4, IPV6) if ipv6.is_in_kernel() else (IPV4,):
        _run_iptables_restore(needed_commands(iptables("-S", family=family).stdout, {}), family)
        docker.remove(family)


def _run_iptables_restore(commands: list[str], family: Family) -> None:
    if not commands:
        return
    done = run(f"{family.iptables}-restore", "--wait", "--noflush", stdin="\n".join(["*filter", *commands, "COMMIT\n"]))
    if done.returncode:
        raise OSError(f"could not change the firewall's rules for pods: {done.stderr.strip()}")
    log.info("firewall rules for pods: changed=%d", len(commands))
