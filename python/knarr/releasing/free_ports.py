"""Checks that the ports which a release publishes are free. The load balancer would report a conflict too late."""

import errno
import socket
from collections.abc import Iterator, Sequence
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.resources import NODES, PODS, SERVICES
from knarr.client.workloads import selector_of
from knarr.conventions.faults import ref_of
from knarr.diagnosis.entrances.routes import BUILT_IN
from knarr.kits.objects import Object, annotations_of, at, is_ready, labels_of, name_of, namespace_of, namespaced_name
from knarr.pods import host_ports
from knarr.releasing.gates import template_of
from knarr.releasing.problems import Problem
from knarr.releasing.survey import list_all

#: On a Node: the ports that the host's programs and pods use, such as `TCP/22,UDP/53`.
_LISTENING: Final = "knarr.dev/listening"
#: On a Node: the prefix of annotations that exist only if the cluster has a pool of addresses.
_POOL_SUBNET: Final = "knarr.dev/pool-subnet"
_HINT: Final = "publish another port"

Port = tuple[str, int]  # the protocol and the number


def taken_ports(http: HttpClient, items: Sequence[Object], leaving: Sequence[Object] = ()) -> list[Problem]:
    """The new ports of `items` that are already in use, as far as the user may see. Raises ApiError.

    leaving: the objects that the release removes. The client must be a blocking one.
    """
    if not any(_public_ports(each) or _host_ports(each) for each in items):
        return []
    ports = _Ports(http, [*items, *leaving])
    return [problem for each in items for problem in ports.problems_of(each)]


class _Ports:
    def __init__(self, http: HttpClient, own: Sequence[Object]) -> None:
        self._nodes = [each for each in list_all(http, NODES) or () if is_ready(each)]
        self._addresses = {entry["address"] for each in self._nodes for entry in at(each, "status", "addresses") or ()}
        services = list_all(http, SERVICES)
        if services is None:
            namespaces = sorted({namespace_of(each) for each in own} - {""})
            services = [each for name in namespaces for each in list_all(http, SERVICES, name) or ()]
        self._services = {ref_of(each): each for each in services}
        self._holders: dict[Port, str] = {}
        self._own: set[Port] = set()  # the ports that the release's own objects have now
        refs = set(map(ref_of, own))
        for ref, service in self._services.items():
            held = _node_ports(service) | (
                _load_balancer_ports(service) if self._uses_node_addresses(service) else set()
            )
            if ref in refs:
                self._own |= held
            else:
                holder = "the ingress" if ref[2:] == BUILT_IN else f"the Service {namespaced_name(service)}"
                self._holders |= dict.fromkeys(held, holder)
        for workload in (each for each in own if at(each, "spec", "selector") and template_of(each)):
            for pod in list_all(http, PODS, namespace_of(workload), label_selector=selector_of(workload)) or ():
                self._own |= {(protocol, number) for _, protocol, number in host_ports(pod["spec"])}
                if pod["spec"].get("hostNetwork"):
                    self._own |= {(protocol, number) for _, protocol, number in _host_ports(workload)}

    def problems_of(self, item: Object) -> Iterator[Problem]:
        wanted = _node_ports(item) | (_load_balancer_ports(item) if self._will_use_node_addresses(item) else set())
        for port in sorted(wanted):
            users = [] if port in self._own else [each for each in self._nodes if _node_uses_port(each, port)]
            if holder := self._holders.get(port) or (users and _program_on(users[0])):
                yield Problem(item, f"port {_format_port(port)} is taken by {holder}", _HINT)
            else:
                self._holders[port] = f"the Service {namespaced_name(item)}"
        selector = at(template_of(item), "spec", "nodeSelector") or {}
        nodes = [each for each in self._nodes if selector.items() <= labels_of(each).items()]
        for address, protocol, number in _host_ports(item):
            port = (protocol, number)
            if nodes and port not in self._own and all(_is_bound(each, address, port) for each in nodes):
                yield Problem(item, f"port {_format_port(port)} is taken by {_program_on(nodes[0])}", _HINT)

    def _uses_node_addresses(self, service: Object) -> bool:
        return not self._addresses.isdisjoint(_balancer_addresses(service))

    def _will_use_node_addresses(self, service: Object) -> bool:
        """Whether a Service will use the nodes' ports.

        If the cluster has an address pool or another load balancer, the Service gets its own address instead.
        """
        if not _load_balancer_ports(service) or service["spec"].get("loadBalancerClass"):
            return False
        present = self._services.get(ref_of(service))
        if present and _balancer_addresses(present):
            return self._uses_node_addresses(present)
        has_pool = any(key.startswith(_POOL_SUBNET) for each in self._nodes for key in annotations_of(each))
        others = (each for each in self._services.values() if not each["spec"].get("loadBalancerClass"))
        return not has_pool and all(self._uses_node_addresses(each) for each in others if _balancer_addresses(each))


def _node_uses_port(node: Object, port: Port) -> bool:
    return f"{port[0]}/{port[1]}" in annotations_of(node).get(_LISTENING, "").split(",")


def _is_bound(node: Object, address: str, port: Port) -> bool:
    """Whether a port is in use on a node.

    A node does not report the ports on its loopback address. If the node is this machine, this function tries to bind
    the loopback port instead.
    """
    if address not in ("127.0.0.1", "::1") or port[0] != "TCP":
        return not address and _node_uses_port(node, port)
    own = (each["address"] for each in at(node, "status", "addresses") or () if each["type"] == "InternalIP")
    return any(_bind_error(each, 0) == 0 for each in own) and _bind_error(address, port[1]) == errno.EADDRINUSE


def _bind_error(address: str, number: int) -> int:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind((address, number))
    except OSError as error:
        return error.errno or -1
    return 0


def _program_on(node: Object) -> str:
    return f"a program on the node {name_of(node)}"


def _format_port(port: Port) -> str:
    return str(port[1]) if port[0] == "TCP" else f"{port[1]}/{port[0]}"


def _balancer_addresses(service: Object) -> list[str]:
    return [
        each.get("ip") or each.get("hostname", "") for each in at(service, "status", "loadBalancer", "ingress") or ()
    ]


def _service_ports(item: Object, key: str) -> set[Port]:
    entries = at(item, "spec", "ports") if (item["apiVersion"], item["kind"]) == ("v1", "Service") else None
    return {(each.get("protocol") or "TCP", each[key]) for each in entries or () if each.get(key)}


def _load_balancer_ports(item: Object) -> set[Port]:
    return _service_ports(item, "port") if at(item, "spec", "type") == "LoadBalancer" else set()


def _node_ports(item: Object) -> set[Port]:
    return _service_ports(item, "nodePort")


def _public_ports(item: Object) -> set[Port]:
    return _load_balancer_ports(item) | _node_ports(item)


def _host_ports(item: Object) -> list[tuple[str, str, int]]:
    spec = template_of(item).get("spec")
    return host_ports(spec) if spec else []
