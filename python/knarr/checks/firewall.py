"""Checks of firewalls. They read the kernel's rules, which is faster than asking ufw or firewalld, and shows what is in
force in this network namespace.

The agent itself adds iptables rules that allow the pods' traffic. But the agent cannot override a drop in another
nftables table, and it opens no port to other hosts.
"""

import ipaddress
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing

from knarr.agent import AgentConfig
from knarr.checks.host import Host
from knarr.checks.result import Result, error, ok, warning
from knarr.cluster.config import Config
from knarr.network.family import IPV4, Family
from knarr.network.linux.links import ip_json
from knarr.network.nft import Nft, NftError
from knarr.network.pod_routes.routes import VXLAN_PORT

IPTABLES_SECONDS_MAX = 30
FIREWALLD_TABLE = "inet firewalld"
ALLOW_SITE = "ufw allow 80,443/tcp"


def check_firewall(config: Config, _host: Host) -> Iterator[Result]:
    problems: list[Result] = []
    for table, rules in nftables_rules().items():
        problems += (
            check_firewalld(config, rules) if table == FIREWALLD_TABLE else check_dropping_chains(config, table, rules)
        )
    yield from problems  # Yield these now, so that they are reported even if iptables fails.
    iptables = iptables_rules()
    of_ufw = [*check_ufw(config, iptables), *check_pod_ports(config, iptables)]
    yield from of_ufw
    if not problems and not of_ufw:
        yield ok("no rule is known to block the cluster")


def iptables_rules(family: Family = IPV4) -> str:
    """The output of `iptables -S`; "" if iptables is not installed. Raises OSError and SubprocessError."""
    if shutil.which(family.iptables) is None:
        return ""
    command = [family.iptables, "-w", "-S"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=IPTABLES_SECONDS_MAX)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {' '.join(done.stderr.split())}")
    return done.stdout


def nftables_rules(family: Family = IPV4) -> dict[str, str]:
    """The rules of each firewall table that filters this address family, keyed by `FAMILY NAME`. Raises OSError."""
    try:
        with closing(Nft()) as nft:
            pattern = rf"^table ((?:{family.ip}|inet) (?!knarr)\S+) \{{(.*?)^\}}"
            chains = re.findall(pattern, nft.run("list chains"), re.M | re.S)
            # List only the firewalls' tables in full: others may hold huge block lists, or belong to iptables.
            tables = [table for table, text in chains if table == FIREWALLD_TABLE or default_drop_chains(table, text)]
            return {table: nft.run(f"list table {table}") for table in tables}
    except NftError as cause:
        raise OSError(str(cause).splitlines()[0]) from None


def default_drop_chains(table: str, rules: str) -> list[tuple[str, str]]:
    """Name and hook of the chains that drop by default, except those of iptables."""
    found = re.findall(r"chain (\S+) \{[^}]*?hook (input|forward) [^\n]*policy drop", rules)
    is_iptables = table in ("ip filter", "ip6 filter")
    return [(chain, hook) for chain, hook in found if not is_iptables or chain not in ("INPUT", "FORWARD")]


def _is_ufw_denying(rules: str) -> bool:
    return "-j ufw-before-input" in rules and "-P INPUT ACCEPT" not in rules


def _ufw_accepts(rules: str) -> list[str]:
    return re.findall(r"^-A ufw-user-input (.*)-j ACCEPT", rules, re.M)


def _opened_ports(accepted: list[str], protocol: str) -> str:
    return " ".join(re.findall(rf"-p {protocol} .*--dports? (\S+)", "\n".join(accepted)))


def check_pod_ports(config: Config, rules: str) -> Iterator[Result]:
    """Check what ufw means for the ports that lead to pods."""
    if not _is_ufw_denying(rules):
        return
    opened = _opened_ports(_ufw_accepts(rules), "tcp")
    if config.ufw == "bypass":
        fix = f"allow the ports that you serve, as with `{ALLOW_SITE}`, and restart knarr with `--ufw obey`"
        yield warning("node ports, load balancers and hostPorts are open even if no ufw rule allows them", fix)
    elif not has_port(opened, 80) and not has_port(opened, 443):
        message = "ufw blocks your site, if there is one; each load balancer, node port and hostPort needs a rule"
        yield warning(message, ALLOW_SITE)


def check_ufw(config: Config, rules: str) -> Iterator[Result]:
    if not _is_ufw_denying(rules):
        return
    accepted = _ufw_accepts(rules)
    for_all_ports = " ".join(rule for rule in accepted if "--dport" not in rule)
    commands = []
    if not rules_cover_addresses(for_all_ports, config.node_ip):
        for protocol, ports in host_ports(config).items():
            opened = _opened_ports(accepted, protocol)
            if closed := ",".join(str(port) for port in ports if not has_port(opened, port)):
                commands.append(f"ufw allow from {node_subnet(config)} to any port {closed} proto {protocol}")
    if commands:
        yield warning("ufw blocks the cluster's other hosts, if there are any", " && ".join(commands))
    if not rules_mention_pods(config, for_all_ports):
        message = "ufw keeps pods from this host's own ports, except DNS and the API"
        yield warning(message, f"ufw allow from {config.cluster_cidr}")


def trust(*sources: str) -> str:
    flags = " ".join(f"--add-source={source}" for source in sources)
    return f"firewall-cmd --permanent --zone=trusted {flags} && firewall-cmd --reload"


def trusts_by_default(firewalld_rules: str) -> bool:
    return re.search(r"^\s*(goto|jump) filter_IN_trusted$", firewalld_rules, re.M) is not None


def trusted_sources(firewalld_rules: str, family: Family = IPV4) -> str:
    pattern = rf"^\s*(?:{family.ip} saddr|iifname) .* filter_IN_(?!policy|drop|block).*"
    return "\n".join(re.findall(pattern, firewalld_rules, re.M))


def rules_of_chain(rules: str, chain: str) -> str:
    return rules.partition(f"chain {chain} {{")[2].partition("\n\t}")[0]


def check_firewalld(config: Config, rules: str) -> Iterator[Result]:
    if trusts_by_default(rules):
        return
    sources = trusted_sources(rules)
    if not rules_mention_pods(config, sources):
        yield error("firewalld blocks the traffic of pods", trust(config.cluster_cidr, config.service_cidr))
    if not rules_cover_addresses(sources, config.node_ip):
        yield warning("firewalld may block the cluster's other hosts, if there are any", trust(node_subnet(config)))


def check_dropping_chains(config: Config, table: str, rules: str) -> Iterator[Result]:
    for chain, hook in default_drop_chains(table, rules):
        if rules_mention_pods(config, rules_of_chain(rules, chain)):
            continue
        ends = ("saddr", "daddr") if hook == "forward" else ("saddr",)
        yield warning(
            f"nftables chain `{table} {chain}` may drop the traffic of pods; also save the fix in its file",
            " && ".join(f"nft insert rule {table} {chain} ip {end} {config.cluster_cidr} accept" for end in ends),
        )


def host_ports(config: Config) -> dict[str, tuple[int, ...]]:
    """The ports that other hosts connect to, by protocol."""
    return {"tcp": (*((config.port, config.port + 1) if config.master else ()), AgentConfig.port), "udp": (VXLAN_PORT,)}


def has_port(ports: str, port: int) -> bool:
    """Whether a list such as `22,6443:6444` has the port."""
    return any(int(first) <= port <= int(last or first) for first, last in re.findall(r"(\d+)(?::(\d+))?", ports))


def rules_mention_pods(config: Config, rules: str) -> bool:
    return AgentConfig.bridge in rules or rules_cover_addresses(rules, config.cluster_cidr)


def rules_cover_addresses(rules: str, addresses: str) -> bool:
    """Whether the rules name an IPv4 network that contains these addresses."""
    inner = ipaddress.ip_network(addresses)
    named = (ipaddress.IPv4Network(each, strict=False) for each in re.findall(r"\d+(?:\.\d+){3}/\d+", rules))
    return isinstance(inner, ipaddress.IPv4Network) and any(inner.subnet_of(each) for each in named)


def node_subnet(config: Config) -> str:
    """The node's subnet, where the other hosts usually are. A placeholder if the subnet is public or unknown."""
    for link in ip_json("address", "show"):
        for each in link.get("addr_info", ()):
            if each.get("local") == config.node_ip:
                network = ipaddress.ip_network((config.node_ip, each["prefixlen"]), strict=False)
                if network.num_addresses > 1 and not network.is_global:
                    return str(network)
    return "OTHER_HOST"
