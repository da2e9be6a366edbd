"""Builds the table of entrances for one moment of a copy, and finds the rows that a step of the change can affect."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

from knarr.client.protocol import Object
from knarr.diagnosis import pod_index
from knarr.diagnosis.entrances import rows
from knarr.diagnosis.entrances.backends import SERVICE_NAME, aliased_service
from knarr.diagnosis.entrances.objects import ROUTE_KINDS, Objects
from knarr.diagnosis.entrances.routes import BUILT_IN, ingress_paths, rule_backends
from knarr.diagnosis.entrances.table import Entrances
from knarr.diagnosis.pod_facts import Listener
from knarr.diagnosis.route_faults import entries_at
from knarr.kits.objects import at, labels_of
from knarr.plan_engine.course import Course, Moment
from knarr.plan_engine.listening import Sockets
from knarr.plan_engine.records import Key, Pod, Ref, State
from knarr.planning.cleaning import unreachable_addresses

_ROUTES: Final = ("Ingress", *ROUTE_KINDS)
#: A placeholder, because a copy does not know pods' addresses. Only an ipBlock that covers all addresses matches it.
_ADDRESS: Final = unreachable_addresses(0, has_ipv6=False)["podIP"]
_PLAIN_POD: Final = pod_index.PodIndex(0).add(
    {"metadata": {"namespace": "", "name": "", "uid": ""}, "spec": {"containers": []}, "status": {"phase": "Succeeded"}}
)


@dataclass(slots=True)
class Scope:
    """The rows that may have changed."""

    sources: set[Ref] = field(default_factory=set)
    has_host_ports: bool = False
    has_clients: bool = False  # Whether the set of clients that the policies admit may have changed.

    def add(self, other: Scope) -> None:
        self.sources |= other.sources
        self.has_host_ports |= other.has_host_ports
        self.has_clients |= other.has_clients


class Scopes:
    """Finds the `Scope` of each moment, from an index of every version that an object has had during the change."""

    def __init__(self, course: Course) -> None:
        self._services: set[Ref] = set()
        self._routes: set[Ref] = set()
        self._by_label: defaultdict[tuple[str, tuple[str, str]], list[tuple[Ref, Object]]] = defaultdict(list)
        self._by_backend: defaultdict[Ref, set[Ref]] = defaultdict(set)
        self._by_host: defaultdict[str, set[Ref]] = defaultdict(set)
        self._hosts: defaultdict[Ref, set[str]] = defaultdict(set)
        self._has_policies = False
        self._labels = {(key[0], course.workloads[pod.uid], pod.labels) for key, pod in course.before.pods.items()}
        self._workloads = course.workloads
        versions: list[Mapping[Ref, Object | None]] = [each.routing for each in course.moments]
        for objects in (course.before.routing, *versions):
            for ref, item in objects.items():
                if item:
                    self._index(ref, item)

    def _index(self, ref: Ref, item: Object) -> None:
        self._has_policies |= ref.kind == "NetworkPolicy"
        if ref.kind == "Service":
            self._services.add(ref)
            if selector := item["spec"].get("selector"):
                self._by_label[ref.namespace, max(selector.items())].append((ref, selector))
        elif ref.kind in _ROUTES:
            self._routes.add(ref)
            for backend in filter(None, _backends(item)):
                self._by_backend[Ref("Service", backend.namespace, backend.name)].add(ref)
            for host in _hosts(item):
                self._by_host[host].add(ref)
                self._hosts[ref].add(host)

    def of(self, moment: Moment, earlier: State) -> Scope:
        """The scope of one moment.

        earlier: the state just before the moment's changes.
        """
        scope = Scope()
        for key, new in moment.pods.items():
            for pod in (each for each in (earlier.pods.get(key), new) if each and each.phase == "Running"):
                scope.sources.update(self._selecting(key[0], pod))
                scope.has_host_ports |= bool(pod.program.host_ports)
                if self._has_policies and (key[0], self._workloads[pod.uid], pod.labels) not in self._labels:
                    scope.has_clients = True
        for ref, item in moment.routing.items():
            if ref.kind in ("NetworkPolicy", "Namespace"):
                scope.has_clients |= self._has_policies
            scope.sources.update(self._touched_by(ref, (earlier.routing.get(ref), item)))
        if scope.has_clients:
            return Scope(self._services | self._routes, has_host_ports=True, has_clients=True)
        return self.with_routes(scope)

    def with_routes(self, scope: Scope) -> Scope:
        """Extend a scope with the routes to its Services, and with all routes that may take over the same requests."""
        routes = {route for each in scope.sources for route in self._by_backend.get(each, ())}
        hosts = {host for each in (*routes, *scope.sources) for host in self._hosts.get(each, ())}
        if "" in hosts or Ref("Service", *BUILT_IN) in scope.sources:
            routes = self._routes
        elif hosts:
            routes.update(*(self._by_host[host] for host in (*hosts, "")))
        return replace(scope, sources=scope.sources | routes)

    def _selecting(self, namespace: str, pod: Pod) -> Iterator[Ref]:
        for label in pod.labels:
            for ref, selector in self._by_label.get((namespace, label), ()):
                if all(each in pod.labels for each in selector.items()):
                    yield ref

    def _touched_by(self, ref: Ref, versions: Iterable[Object | None]) -> Iterable[Ref]:
        if ref.kind == "Service" or ref.kind in _ROUTES:
            return [ref]
        if ref.kind == "EndpointSlice":
            return [Ref("Service", ref.namespace, labels_of(each).get(SERVICE_NAME, "")) for each in versions if each]
        return self._routes


def _backends(route: Object) -> list[rows.Backend | None]:
    if route["kind"] == "Ingress":
        return [each.backend for each in ingress_paths(route)]
    return [backend for rule in entries_at(route, "spec", "rules") for backend in rule_backends(route, rule)]


def _hosts(route: Object) -> set[str]:
    """A route's host names. "" means that it may serve any host."""
    if route["kind"] == "Ingress":
        names = [each.host for each in ingress_paths(route)]
    else:
        names = at(route, "spec", "hostnames") or [""]
    return {"" if "*" in each else each for each in names}


class Tables:
    """Makes the tables of one change. unread and namespaces: as for `Objects`."""

    def __init__(self, before: State, sockets: Sockets, unread: list[str], namespaces: list[str] | None) -> None:
        self._before = before
        self._sockets = sockets
        self._unread = unread
        self._namespaces = namespaces
        self._summaries: dict[Key, tuple[Pod, pod_index.Pod]] = {}
        self.records: dict[str, Pod] = {}  # The pods of all tables, by uid.

    def of(self, state: State, scope: Scope) -> Entrances:
        """Build a table of entrances for `state`. Only the rows within `scope` are sure to be correct."""
        pods = (self._summary(key, pod) for key, pod in self._needed_pods(state, scope))
        items = (*state.routing.values(), *self._nodes)
        objects = Objects(items, pods, listeners=self._listeners, unread=self._unread, namespaces=self._namespaces)
        return Entrances(objects)

    def _needed_pods(self, state: State, scope: Scope) -> Iterator[tuple[Key, Pod]]:
        running = ((key, pod) for key, pod in state.pods.items() if pod.phase == "Running")
        if scope.has_clients or any(ref.kind == "NetworkPolicy" for ref in state.routing):  # Any pod may be a client.
            return running
        services = {Ref("Service", *BUILT_IN), *scope.sources}
        for route in (state.routing[each] for each in scope.sources if each.kind in _ROUTES and each in state.routing):
            services.update(Ref("Service", each.namespace, each.name) for each in _backends(route) if each)
        pending = list(services)
        while pending:
            alias = aliased_service(at(state.routing.get(pending.pop()), "spec", "externalName") or "")
            if alias and (target := Ref("Service", *alias)) not in services:
                services.add(target)
                pending.append(target)
        selectors = (at(state.routing.get(each), "spec", "selector") for each in services if each.kind == "Service")
        labels = {max(each.items()) for each in selectors if each}
        return ((key, pod) for key, pod in running if pod.program.host_ports or not labels.isdisjoint(pod.labels))

    @cached_property
    def _nodes(self) -> list[Object]:
        """One synthetic Node with the addresses that all nodes had before the change.

        Every table uses these addresses, so that a row keeps its key throughout the change.
        """
        addresses = [{"address": each} for node in self._before.nodes.values() for each in node.addresses]
        return [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "all"}, "status": {"addresses": addresses}}]

    def _listeners(self, pod: pod_index.Pod) -> list[Listener] | None:
        return self._sockets.of(pod.namespace, self.records[pod.uid])

    def _summary(self, key: Key, pod: Pod) -> pod_index.Pod:
        known = self._summaries.get(key)
        if known is None or known[0] is not pod:
            summary = replace(
                _PLAIN_POD,
                namespace=key[0],
                name=key[1],
                uid=pod.uid,
                labels=dict(pod.labels),
                owner=f"{pod.owner.kind}/{pod.owner.name}/{pod.program.digest}" if pod.owner else "",
                controller=("", pod.owner.kind, pod.owner.name) if pod.owner else (),
                node=pod.node,
                phase=pod.phase,
                ready=pod.is_ready,
                deleted=pod.is_terminating,
                ports=pod.program.ports,
                host_ports=pod.program.host_ports,
                probed_ports=pod.program.gated_ports,
                uses_host_network=pod.program.uses_host_network,
                address=_ADDRESS,
                has_ipv6=True,
                size=1 + len(pod.labels) + len(pod.program.ports),
            )
            self._summaries[key] = known = pod, summary
            self.records[pod.uid] = pod
        return known[1]


def rows_in(table: Entrances, state: State, scope: Scope) -> dict[rows.Key, rows.Entrance]:
    items = (state.routing[each] for each in scope.sources if each in state.routing)
    return table.rows_among(items, has_host_ports=scope.has_host_ports)
