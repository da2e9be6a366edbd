"""Finds the addresses and ports that a Service loses, and conflicts over the nodes' ports. Pure functions."""

from collections import defaultdict
from collections.abc import Collection, Iterator

from knarr.client.protocol import Object
from knarr.diagnosis.entrances.rows import port_text
from knarr.kits.objects import at
from knarr.kits.text.wording import format_names
from knarr.plan_engine.course import Course
from knarr.plan_engine.records import Ref, State
from knarr.planning.report import Harm


def lost_address(old: Object, new: Object | None, lost_addresses: Collection[str]) -> str:
    """What a Service loses, or "". lost_addresses: the addresses of lost nodes."""
    outer = balancer_addresses(old)
    if new is None:
        addresses = [*outer, *_cluster_ips(old)]
        return f"it is deleted, with its name{f' and the address {format_names(addresses)}' if addresses else ''}"
    is_replaced = new["metadata"]["uid"] != old["metadata"]["uid"]
    if _is_balancer(old) and (is_replaced or not _is_balancer(new)):
        return f"it loses its load balancer{f' at {format_names(outer)}' if outer else ''}"
    if lost := [each for each in _cluster_ips(old) if each not in _cluster_ips(new)]:
        return f"it loses the address {format_names(lost)}"
    if ports := sorted(_node_ports(old) - _node_ports(new)):
        return f"it loses the node port {format_names(list(map(str, ports)))}"
    if lost := [each for each in outer if each in lost_addresses]:
        others = [each for each in outer if each not in lost]
        rest = f", and keeps {format_names(others)}" if others else ""
        return f"it loses the address {format_names(lost)} with its node{rest}"
    return ""


def balancer_addresses(service: Object) -> list[str]:
    return [
        each.get("ip") or each.get("hostname", "") for each in at(service, "status", "loadBalancer", "ingress") or ()
    ]


def _is_balancer(service: Object) -> bool:
    return bool(service["spec"].get("type") == "LoadBalancer")


def _cluster_ips(service: Object) -> list[str]:
    spec = service["spec"]
    return [each for each in spec.get("clusterIPs") or [spec.get("clusterIP")] if each and each != "None"]


def _node_ports(service: Object) -> set[int]:
    return {each["nodePort"] for each in service["spec"].get("ports") or () if each.get("nodePort")}


def taken_ports(course: Course, after: State) -> Iterator[Harm]:
    """The harms of port conflicts, in a cluster whose load balancers use the ports of the nodes.

    Two hostPorts do not conflict, because the scheduler keeps their pods apart.
    """
    of_nodes = {each for node in course.before.nodes.values() for each in node.addresses}
    earlier = _port_users(course, course.before, of_nodes)
    for port, users in _port_users(course, after, of_nodes).items():
        for user in sorted(users - earlier[port]):
            rivals = (each for each in sorted(users - {user}) if "Service" in (each.kind, user.kind))
            # A Service without an address holds no port: it may be waiting for an address of its own.
            holders = (each for each in rivals if each.kind != "Service" or balancer_addresses(after.routing[each]))
            if holder := next(holders, None):
                owner = f"{holder.kind} {holder.namespace}/{holder.name}"
                message = f"{owner} has port {port} of the nodes already, and only one of them can answer there"
                yield Harm(type="port-taken", message=message, **user._asdict())


def _port_users(course: Course, state: State, node_addresses: set[str]) -> defaultdict[str, set[Ref]]:
    users: defaultdict[str, set[Ref]] = defaultdict(set)
    for ref, item in state.routing.items():
        is_own = ref.kind == "Service" and _is_balancer(item) and not item["spec"].get("loadBalancerClass")
        if is_own and node_addresses.issuperset(balancer_addresses(item)):
            for each in item["spec"].get("ports") or ():
                users[port_text(each["port"], each["protocol"])].add(ref)
    for pod in state.pods.values():
        for address, number, _, protocol in pod.program.host_ports:
            if pod.is_live and not address.startswith("127."):
                users[port_text(number, protocol)].add(course.workloads[pod.uid])
    return users
