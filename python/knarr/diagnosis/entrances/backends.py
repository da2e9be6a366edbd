"""Traces a Service's port or a node's port to its backends."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final

from knarr.diagnosis.entrances.objects import Objects
from knarr.diagnosis.entrances.policies import DNS_SERVICE, Policies, Source
from knarr.diagnosis.entrances.rows import (
    Backend,
    Obstacle,
    Replicas,
    Target,
    Way,
    combine_split_ways,
    obstacle,
    port_text,
)
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.trimming import count_ready_endpoints
from knarr.kits.objects import Object, labels_of, name_of, namespace_of

SERVICE_NAME: Final = "kubernetes.io/service-name"
#: The Services that may lack endpoints in a healthy cluster. `kubernetes` has none if the API server has a loopback
#: address. The DNS Service has none if each node serves DNS itself.
SYSTEM_SERVICES: Final = (("default", "kubernetes"), DNS_SERVICE)

PortsByKey = dict[int | str | None, Object]


def ports_by_key(service: Object, protocol: str = "TCP") -> PortsByKey:
    """The ports of a Service by their numbers and names.

    If two ports have the same number, the port with `protocol` wins.
    """
    ports = sorted(service["spec"].get("ports") or (), key=lambda each: each.get("protocol") == protocol)
    return {key: each for each in ports for key in (each.get("port"), each.get("name"))}


def aliased_service(host: str) -> tuple[str, str] | None:
    """The namespace and name of the Service that an externalName stands for."""
    match host.split("."):
        case [name, namespace, "svc", *_]:
            return namespace, name
    return None


class TargetPorts:
    """Finds the container's port that a Service's port leads to."""

    def __init__(self) -> None:
        self._numbers: dict[str, dict[tuple[str, str], int]] = {}  # by uid, then by name and protocol

    def number(self, port: Object, pod: Pod) -> int:
        """The number of a target port in a pod; 0 if the pod lacks a port of that name."""
        if isinstance(target := port["targetPort"], int):
            return target
        if pod.uid not in self._numbers:
            self._numbers[pod.uid] = {(name, protocol): number for name, number, protocol in reversed(pod.ports)}
        return self._numbers[pod.uid].get((target, port["protocol"]), 0)


class Backends:
    """Finds the way to a Service's backends. The methods raise TooMuchWork."""

    def __init__(self, objects: Objects, policies: Policies) -> None:
        self._objects = objects
        self._policies = policies
        self._target_ports = TargetPorts()
        self._ports: dict[tuple[str, str, str], PortsByKey] = {}
        self._ways: dict[tuple[Backend, Source, str], Way] = {}
        self._selected: dict[tuple[str, str], list[Replicas]] = {}

    def way_to(self, backend: Backend, source: Source, protocol: str = "TCP") -> Way:
        key = (backend, source, protocol)
        if key not in self._ways:
            # This placeholder ends the recursion if aliases form a cycle.
            self._ways[key] = Way(end=obstacle("service", "NoEndpoints"))
            try:
                found = self._follow(backend, source, protocol)
            finally:
                del self._ways[key]
            self._ways[key] = found
        return self._ways[key]

    def _follow(self, backend: Backend, source: Source, protocol: str) -> Way:
        namespace, name, wanted = backend
        service = self._objects.get("Service", namespace, name)
        if service is None:
            doubt = self._objects.doubt_if_unread("Service")
            missing = obstacle("service", "MissingService", namespace=namespace, name=name)
            return Way(doubt=doubt) if doubt else Way(end=missing)
        if service["spec"].get("type") == "ExternalName":
            return self._follow_alias(service["spec"]["externalName"], backend, source, protocol)
        if wanted is None:
            return self.way_of(service, None, source)
        if (namespace, name, protocol) not in self._ports:
            self._ports[namespace, name, protocol] = ports_by_key(service, protocol)
        port = self._ports[namespace, name, protocol].get(wanted)
        if port is None or port["protocol"] != protocol:
            return Way(end=obstacle("service", "MissingPort", port=port_text(wanted, protocol)))
        return self.way_of(service, port, source)

    def _follow_alias(self, host: str, backend: Backend, source: Source, protocol: str) -> Way:
        """The way through an ExternalName Service.

        For an ingress controller the way is uncertain, because the controller's options decide whether it follows
        ExternalName Services.
        """
        if (alias := aliased_service(host)) and source == "cluster" and self._objects.namespaces is None:
            return self.way_to(Backend(*alias, backend.port), source, protocol)
        return Way(doubt=obstacle("service", "ExternalName", name=host))

    def way_of(self, service: Object, port: Object | None, source: Source) -> Way:
        """The way through a Service. port: one of its ports, or None if only the Service's name is used."""
        spec, key = service["spec"], (namespace_of(service), name_of(service))
        if not spec.get("selector"):
            return self._way_through_endpoint_slices(key, port)
        if doubt := self._objects.doubt_if_unread("Pod"):
            return Way(doubt=doubt)
        if key not in self._selected:
            self._selected[key] = self._objects.selected(key[0], {"matchLabels": spec["selector"]})
        if not (selected := self._selected[key]):
            return Way(end=obstacle("service", "NoEndpoints"))
        self._objects.budget.spend(key[0], sum(len(each.pods) for each in selected))
        takes_unready = bool(spec.get("publishNotReadyAddresses"))
        if port is None:
            ready = [pod for each in selected for pod in _serving_pods(each, takes_unready=takes_unready)]
            return _way_to_pods(ready) if ready else Way(end=obstacle("pod", "NoReadyPod"))
        numbers = ((each, self._target_ports.number(port, each.sample)) for each in selected)
        targets = [Target(each, port["protocol"], number) for each, number in numbers if number]
        if not targets:
            return Way(end=obstacle("pod", "PortMismatch", port=port_text(port["targetPort"], port["protocol"])))
        service_ports = tuple(filter(None, (port["port"], port.get("nodePort"))))
        needs_ipv6 = spec.get("ipFamilies") == ["IPv6"]
        return self.way_to_targets(targets, source, service_ports, needs_ipv6=needs_ipv6, takes_unready=takes_unready)

    def ways_by_name(self, service: Object) -> Iterator[tuple[int, str, Way]]:
        """The ways through a Service without ports. Compose files produce such Services.

        Returns the number, protocol and way of each of the pods' ports. A port counts if the pods declare it, or if
        they accept TCP connections on it.
        """
        namespace, selector = namespace_of(service), service["spec"].get("selector")
        selected = self._objects.selected(namespace, {"matchLabels": selector}) if selector else []
        pods = [pod for each in selected for pod in each.pods]
        ports = {(number, protocol) for each in selected for _, number, protocol in each.sample.ports}
        if read := self._objects.listeners:
            sockets = (each for pod in pods if not pod.uses_host_network for each in read(pod) or ())
            ports |= {(each.port, "TCP") for each in sockets if each.protocol == "TCP" and not each.is_loopback}
        self._objects.budget.spend(namespace, len(ports) * len(pods))
        for number, protocol in sorted(ports):
            yield (
                number,
                protocol,
                self.way_to_targets([Target(each, protocol, number) for each in selected], "cluster"),
            )

    def way_to_targets(
        self,
        targets: Iterable[Target],
        source: Source,
        service_ports: tuple[int, ...] = (),
        *,
        needs_ipv6: bool = False,
        takes_unready: bool = False,
    ) -> Way:
        ways = []
        end = obstacle("pod", "NoReadyPod")
        for target in targets:
            ready = _serving_pods(target.replicas, takes_unready=takes_unready)
            if ready and needs_ipv6:
                ready = [pod for pod in ready if pod.has_ipv6]
                end = obstacle("pod", "NoIPv6Address")
            if ready:
                ruling = self._policies.ruling(target, source, service_ports)
                ways.append(self._way_to_sockets(target, ready).behind(Way(end=ruling.end, doubt=ruling.doubt)))
        return combine_split_ways(ways) if ways else Way(end=end)

    def _way_to_sockets(self, target: Target, ready: list[Pod]) -> Way:
        """The way to the ready pods that listen on a port. A pod whose sockets are unknown is assumed to listen."""
        port = port_text(target.port, target.protocol)
        serving = []
        end: Obstacle | None = None
        is_seen = target.protocol == "TCP" and target.port in target.replicas.sample.probed_ports
        read = self._objects.listeners if target.protocol != "SCTP" else None
        for pod in ready:
            if read is None or (sockets := read(pod)) is None:
                serving.append(pod)
                continue
            is_seen = True
            bound = [each for each in sockets if (each.protocol, each.port) == (target.protocol, target.port)]
            if all(each.is_loopback for each in bound):
                end = obstacle("pod", "LoopbackOnly" if bound else "NotListening", port=port)
            else:
                serving.append(pod)
        declared = target.replicas.sample.ports
        is_odd = not is_seen and declared and not any(each[1:] == (target.port, target.protocol) for each in declared)
        doubt = obstacle("pod", "PortMismatch", port=port) if is_odd else None
        return _way_to_pods(serving)._replace(end=end, doubt=doubt, targets=(target,))

    def _way_through_endpoint_slices(self, service: tuple[str, str], port: Object | None) -> Way:
        if doubt := self._objects.doubt_if_unread("EndpointSlice"):
            return Way(doubt=doubt)
        by_family: Counter[str] = Counter()
        slices = self._slices.get(service, [])
        self._objects.budget.spend(service[0], len(slices))
        for each in slices:
            names = {(known.get("name") or "", known.get("protocol")) for known in each.get("ports") or ()}
            if port is None or (port.get("name") or "", port["protocol"]) in names:
                by_family[each["addressType"]] += count_ready_endpoints(each)
        if ready := max(by_family.values(), default=0):
            return Way(ready)
        if service in SYSTEM_SERVICES:
            return Way(doubt=obstacle("service", "ServedByHosts"))
        return Way(end=obstacle("service", "NoEndpoints"))

    @cached_property
    def _slices(self) -> dict[tuple[str, str], list[Object]]:
        found = defaultdict(list)
        for each in self._objects.of_kind("EndpointSlice"):
            found[namespace_of(each), labels_of(each).get(SERVICE_NAME, "")].append(each)
        return found


def _serving_pods(replicas: Replicas, *, takes_unready: bool) -> list[Pod]:
    if takes_unready:
        return [pod for pod in replicas.pods if pod.phase == "Running"]
    return [pod for pod in replicas.pods if pod.ready and not pod.deleted]


def _way_to_pods(pods: list[Pod]) -> Way:
    return Way(len(pods), nodes=frozenset(pod.node for pod in pods))
