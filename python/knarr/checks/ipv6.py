"""Checks that this host can take part in a cluster with IPv6."""

import re
from collections.abc import Iterator
from ipaddress import IPv6Network
from typing import Final

from knarr.agent import AgentConfig
from knarr.checks import firewall
from knarr.checks.host import Host
from knarr.checks.network import overlapping_routes
from knarr.checks.result import Result, error, ok, warning
from knarr.cluster import address
from knarr.cluster.config import Config, load
from knarr.cluster.ipv6_ranges import read_ranges
from knarr.cluster.settings.dual_stack import configured_ranges
from knarr.cluster.supervision.processes import role_process
from knarr.conventions.ipv6 import Ipv6Ranges, networks
from knarr.network.family import IPV6
from knarr.network.linux.ipv6 import why_unsupported

_GUIDE: Final = "see docs/guides/ipv6.md"


def check_settings(config: Config, _host: Host) -> Iterator[Result]:
    """Check the configured ranges before a start, when the API cannot be asked."""
    yield from check_ranges(config, configured_ranges(config))


def check_cluster(config: Config, _host: Host) -> Iterator[Result]:
    """Check the ranges of the running cluster, or else the configured ranges. Raises ApiError, Refusal."""
    stored = read_ranges(load(config.data_dir)) if role_process(config, "agent") else Ipv6Ranges()
    ranges = stored if stored.pods else configured_ranges(config)
    yield from check_ranges(config, ranges)
    if config.real and not ranges.pods:
        why = _why_unsupported(config)
        yield ok(f"no IPv6 range is known; this host {f'could not use one: {why}' if why else 'could use one'}")


def check_ranges(config: Config, ranges: Ipv6Ranges) -> Iterator[Result]:
    if config.ipv6_node_ip and not address.is_local(config.ipv6_node_ip):
        fix = "name one of this host's addresses with --node-ip, or only the IPv4 one"
        yield error(f"{config.ipv6_node_ip} is not an address of this host", fix)
    if not config.real or not ranges.pods:
        return
    if why := _why_unsupported(config):
        if config.join:
            message = f"the cluster has IPv6, but this host's pods get only IPv4: {why}"
            yield warning(message, f"correct that, and restart knarr; {_GUIDE}")
        else:
            yield error(f"this host cannot have IPv6: {why}", f"correct that, or give only IPv4 ranges; {_GUIDE}")
        return
    named = [("--service-cidr", each) for each in ranges.services]
    named += [("--cluster-cidr", each) for each in ranges.pods if "pod-network" not in config.disable]
    problems = [found for flag, network in named for found in overlapping_routes({flag: str(network)}, IPV6)]
    problems += _check_firewall(ranges)
    yield from problems or [ok(f"this host can route {', '.join(str(network) for _, network in named)}")]


def _why_unsupported(config: Config) -> str:
    return why_unsupported(config.node_ip, config.cri is not None)


def _check_firewall(ranges: Ipv6Ranges) -> Iterator[Result]:
    yield from check_ufw(ranges, firewall.iptables_rules(IPV6))
    for table, rules in firewall.nftables_rules(IPV6).items():
        yield from check_table(ranges, table, rules)


def check_ufw(ranges: Ipv6Ranges, rules: str) -> Iterator[Result]:
    if "-j ufw6-before-input" not in rules or "-P INPUT ACCEPT" in rules:
        return
    accepted = re.findall(r"^-A ufw6-user-input (.*)-j ACCEPT", rules, re.M)
    if closed := _ranges_missing_from_rules(ranges, " ".join(rule for rule in accepted if "--dport" not in rule)):
        fix = " && ".join(f"ufw allow from {each}" for each in closed)
        yield warning("ufw keeps pods from this host's own ports on IPv6", fix)


def check_table(ranges: Ipv6Ranges, table: str, rules: str) -> Iterator[Result]:
    if table == firewall.FIREWALLD_TABLE:
        if not firewall.trusts_by_default(rules) and _ranges_missing_from_rules(
            ranges, firewall.trusted_sources(rules, IPV6)
        ):
            fix = firewall.trust(*map(str, (*ranges.pods, *ranges.services)))
            yield warning("firewalld blocks the IPv6 traffic of pods", fix)
        return
    for chain, hook in firewall.default_drop_chains(table, rules):
        if closed := _ranges_missing_from_rules(ranges, firewall.rules_of_chain(rules, chain)):
            ends = ("saddr", "daddr") if hook == "forward" else ("saddr",)
            yield warning(
                f"nftables chain `{table} {chain}` may drop the IPv6 traffic of pods; also save the fix in its file",
                " && ".join(
                    f"nft insert rule {table} {chain} ip6 {end} {each} accept" for each in closed for end in ends
                ),
            )


def _ranges_missing_from_rules(ranges: Ipv6Ranges, rules: str) -> list[IPv6Network]:
    """The pod ranges that no network in the rules covers. Empty if the rules name the pods' bridge."""
    if AgentConfig.bridge in rules:
        return []
    named = list(networks(re.findall(r"[0-9a-f]*:[0-9a-f:]+/\d+", rules)))
    return [each for each in ranges.pods if not any(map(each.subnet_of, named))]
