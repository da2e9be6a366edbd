"""Collects the rows of routes, Services and host ports."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.balancer_ports import balancer_addresses
from knarr.diagnosis.budget import TooMuchWork
from knarr.diagnosis.entrances.backends import Backends
from knarr.diagnosis.entrances.objects import ROUTE_KINDS, Objects
from knarr.diagnosis.entrances.policies import Policies
from knarr.diagnosis.entrances.routes import Routes
from knarr.diagnosis.entrances.rows import Backend, Client, Entrance, Key, Target, Way, obstacle, port_text
from knarr.kits.objects import Object, at, name_of, namespace_of

#: The errors raised for an object of an unexpected shape. A route can have any shape if its CRD is not the usual one.
_SHAPE_ERRORS = (AttributeError, KeyError, TypeError, ValueError, RuntimeError)


class Entrances:
    """The table of entrances for a fixed set of objects. Rows are computed on demand."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self.policies = Policies(objects)
        self._backends = Backends(objects, self.policies)
        self._routes = Routes(objects, self._backends)

    def rows(self) -> dict[Key, Entrance]:
        """The rows of all entrances.

        If several objects offer the same entrance, the oldest wins. An object that cannot be judged gets a single row.
        That row is named after the object, and has `way.doubt` set.
        """
        items = (item for kind in ("Ingress", *ROUTE_KINDS, "Service") for item in self._objects.of_kind(kind))
        return self.rows_among(items, has_host_ports=True)

    def rows_among(self, items: Iterable[Object], *, has_host_ports: bool) -> dict[Key, Entrance]:
        """Like `rows`, but only for these Services, Ingresses and routes."""
        found: dict[Key, Entrance] = {}
        for item in sorted(items, key=_seniority):
            for row in self._rows_or_doubt(ref_of(item), self.rows_of(item)):
                found[row.key] = _winner(found[row.key], row) if row.key in found else row
        for row in self._host_port_rows() if has_host_ports else ():
            found.setdefault(row.key, row)
        return found

    def rows_of(self, item: Object) -> Iterator[Entrance]:
        """The rows of a Service, an Ingress or a route, regardless of other objects with the same entrances.

        Raises TooMuchWork.
        """
        if item["kind"] == "Service":
            return self._service_rows(item)
        return self._routes.of_ingress(item) if item["kind"] == "Ingress" else self._routes.of_route(item)

    def clients(self, row: Entrance) -> frozenset[Client]:
        """The clients that the policies let through to all pods of a row. Raises TooMuchWork.

        Call this only if policies or labels have changed, because the search is costly. Each workload costs a step if
        it has an egress policy, or if a rule admits it.
        """
        first, *others = [self.policies.clients(each) for each in row.way.targets] or [frozenset()]
        return first.intersection(*others) if others else first

    def _rows_or_doubt(self, source: ObjectRef, rows: Iterable[Entrance]) -> list[Entrance]:
        try:
            return list(rows)
        except TooMuchWork:
            doubt = obstacle("service", "TooComplex")
        except _SHAPE_ERRORS:
            doubt = obstacle("route", "NotJudged", kind=source.kind)
        return [
            Entrance(Key("service" if source.kind == "Service" else "route", str(source)), source, Way(doubt=doubt))
        ]

    def _service_rows(self, service: Object) -> Iterator[Entrance]:
        spec, source = service["spec"], ref_of(service)
        host = f"{source.name}.{source.namespace}"
        if not spec.get("ports"):
            backend = Backend(source.namespace, source.name, None)
            yield Entrance(Key("service", host), source, self._backends.way_to(backend, "cluster"), (backend,))
            for number, protocol, way in self._backends.ways_by_name(service):
                yield Entrance(Key("service", f"{host}:{port_text(number, protocol)}"), source, way, (backend,))
        for port in spec.get("ports") or ():
            backend = Backend(source.namespace, source.name, port["port"])
            key = Key("service", f"{host}:{port_text(port['port'], port['protocol'])}")
            way = self._backends.way_to(backend, "cluster", port["protocol"])
            yield Entrance(key, source, way, (backend,), is_local=spec.get("internalTrafficPolicy") == "Local")
            if spec.get("type") in ("NodePort", "LoadBalancer") or spec.get("externalIPs"):
                way = self._backends.way_to(backend, "outside", port["protocol"])
                row = Entrance(key, source, way, (backend,), is_local=spec.get("externalTrafficPolicy") == "Local")
                yield from self._published_rows(service, port, row)

    def _published_rows(self, service: Object, port: Object, row: Entrance) -> Iterator[Entrance]:
        spec, number, protocol = service["spec"], port["port"], port["protocol"]
        if port.get("nodePort"):
            yield replace(row, key=_published_key("", port["nodePort"], protocol))
        addresses = list(spec.get("externalIPs") or ())
        if spec.get("type") == "LoadBalancer":
            given = balancer_addresses(service, port)
            if not given:
                name = f"port {port_text(number, protocol)} of load balancer {name_of(service)}.{namespace_of(service)}"
                way = row.way.behind(Way(end=obstacle("address", "NoLoadBalancer")))
                yield replace(row, key=Key("published", name), way=way)
            if of_nodes := tuple(each for each in given if each in self._node_addresses):
                yield replace(row, key=_published_key("", number, protocol), addresses=of_nodes)
            addresses += (each for each in given if each not in self._node_addresses)
        self._objects.budget.spend(namespace_of(service), len(addresses))
        for address in addresses:
            yield replace(row, key=_published_key(address, number, protocol), addresses=(address,))

    @cached_property
    def _node_addresses(self) -> set[str]:
        nodes = self._objects.of_kind("Node")
        return {each["address"] for node in nodes for each in at(node, "status", "addresses") or ()}

    def _host_port_rows(self) -> Iterator[Entrance]:
        found = defaultdict(list)
        for namespace in self._objects.namespaces_with_pods:
            for replicas in self._objects.replicas(namespace):
                for address, published, number, protocol in replicas.sample.host_ports:
                    found[_published_key(address, published, protocol)].append(Target(replicas, protocol, number))
        for key, targets in found.items():
            try:
                way = self._backends.way_to_targets(targets, "outside")
            except TooMuchWork:
                way = Way(doubt=obstacle("policy", "TooComplex"))
            yield Entrance(key, ref_of(targets[0].replicas.sample.stub()), way, is_local=True)


def _published_key(address: str, port: int, protocol: str) -> Key:
    text = port_text(port, protocol)
    if address in ("", "0.0.0.0", "::"):
        return Key("published", f"port {text} of the nodes")
    return Key("published", f"[{address}]:{text}" if ":" in address else f"{address}:{text}")


def _seniority(item: Object) -> tuple[str, str, str]:
    return str(item["metadata"].get("creationTimestamp") or "~"), namespace_of(item), name_of(item)


def _winner(older: Entrance, newer: Entrance) -> Entrance:
    """The row that counts, if two routes have the same key.

    A route loses if no controller serves it. If both routes are served, the older row is marked as uncertain, because
    controllers resolve the conflict in different ways.
    """
    if _is_unserved(older) or _is_unserved(newer):
        return older if _is_unserved(newer) else newer
    if older.source == newer.source or older.backends == newer.backends:
        return older
    return older.with_doubt(obstacle("route", "HostConflict", other=newer.source))


def _is_unserved(row: Entrance) -> bool:
    return row.way.end is not None and row.way.end.code in ("UnknownClass", "MissingGateway", "NoListener")
