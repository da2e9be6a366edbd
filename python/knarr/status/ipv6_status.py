"""For `knarr status`: the cluster's IPv6 ranges, the nodes that cannot use them, and the API's IPv6 address."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.ipv6_ranges import read_ranges
from knarr.cluster.pod_ranges import WARNING_SHARE
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.dual_stack import configured_ranges
from knarr.conventions import ipv6
from knarr.conventions.faults import FaultType, Finding
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.kits.objects import Object
from knarr.status.conflicts import format_some_names
from knarr.status.findings import CLUSTER, from_problem
from knarr.status.reads import list_all

if TYPE_CHECKING:
    from knarr.status.document import Ipv6

IPV6_FAILING: Final = FaultType("IPv6Failing")


def status(config: Config, own: Object) -> Ipv6 | None:
    """The status of IPv6; None for a cluster without IPv6.

    A master reports on all Nodes, and a node only on its `own`.
    """
    stored = read_ranges(config)
    wanted = configured_ranges(config) if config.master else Ipv6Ranges()
    if not (stored.pods or stored.services or wanted.pods or config.ipv6_node_ip or ipv6.node_ranges(own)):
        return None
    others = list_all(config, "/api/v1/nodes") if config.master else []
    nodes = list({each["metadata"]["name"]: each for each in (own, *others) if each}.values())
    address = config.ipv6_node_ip or next(map(str, ipv6.node_addresses(own)), "")
    server = f"[{address}]:{config.port}" if config.master and address else ""
    why = admin_client.probe(config, "/livez", at=server)[1] if server else ""
    report: Ipv6 = {
        "podRanges": list(map(str, stored.pods)),
        "serviceRanges": list(map(str, stored.services)),
        "address": address,
        "server": f"https://{server}" if server and not why else "",
        "nodeRangesTaken": sum(bool(ipv6.node_ranges(each)) for each in nodes),
        "nodeRangesCapacity": sum(1 << stored.node_prefix - each.prefixlen for each in stored.pods),
        "problem": {},
    }
    found = find_problem(wanted, stored, nodes)
    if found is None and why and config.ipv6_node_ip:
        found = Refusal(f"the API does not serve on IPv6: {why}", "see `knarr check`, and server.log")
    if found is not None:
        report["problem"] = {"message": found.message, "hint": found.hint}
    elif why:
        report["serverFailure"] = why
    return report


def find_problem(wanted: Ipv6Ranges, stored: Ipv6Ranges, nodes: Sequence[Object]) -> Refusal | None:
    """Find what is wrong with the IPv6 ranges. `wanted` are the ranges of this master's settings."""
    if other := ipv6.difference(wanted, stored):
        hint = "give --cluster-cidr and --service-cidr only their IPv4 ranges; the cluster keeps its IPv6"
        return Refusal(f"this master's IPv6 settings have no effect: {other}", hint)
    if wanted.pods and not stored.pods:
        why = ipv6.obstacle(wanted, stored, nodes) or "see the leader's server.log"
        return Refusal(f"the cluster has no IPv6 yet: {why}", "correct that; IPv6 then begins by itself")
    for node in nodes:
        for own in ipv6.node_ranges(node):
            if ipv6.is_ready(node) and not any(map(own.subnet_of, stored.pods)):
                message = f"node {node['metadata']['name']} has {own}, which is in none of the cluster's pod ranges"
                return Refusal(message, "if that range was lost, bring it back with `knarr ranges add --restore`")
    if not stored.pods:
        return None
    if problems := {each["metadata"]["name"]: why for each in nodes if (why := ipv6.node_problem(each))}:
        message = f"pods get only IPv4 on {format_some_names(list(problems))}: {next(iter(problems.values()))}"
        return Refusal(message, "repair that host, and restart knarr there; see `knarr check` on it")
    if waiting := [each["metadata"]["name"] for each in nodes if ipv6.awaits_range(each)]:
        hint = "see `knarr ranges list`; add a range if they are full, or else add the same one again"
        return Refusal(f"pods get only IPv4 on {format_some_names(waiting)}, for lack of an IPv6 range", hint)
    if not stored.services:
        hint = f"run `knarr ranges add {stored.pods[0]} --services CIDR` on a master"
        return Refusal("pods have IPv6, but Services have no IPv6 range", hint)
    return None


def lines(report: Ipv6 | None) -> Iterator[str]:
    if report is None:
        return
    pods, services = (", ".join(each) or "none" for each in (report["podRanges"], report["serviceRanges"]))
    yield f"ipv6        pods {pods}; Services {services}; this host {report['address'] or 'has no address'}"
    if report["server"]:
        yield f"            the API also serves at {report['server']}"
    if "serverFailure" in report:
        yield f"warning     the API does not serve on IPv6 yet: {report['serverFailure']}"
    if report["problem"]:
        yield f"warning     {report['problem']['message']}"
    taken, capacity = report["nodeRangesTaken"], report["nodeRangesCapacity"]
    if capacity and taken >= capacity * WARNING_SHARE:
        yield f"warning     {taken} of {capacity} IPv6 node ranges are taken; add more with `knarr ranges add CIDR`"


def faults(report: Ipv6 | None) -> Iterator[Finding]:
    return from_problem(IPV6_FAILING, CLUSTER, report["problem"] if report else None)
