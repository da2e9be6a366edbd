"""Compares a row of the table of entrances before a change with the same row during or after the change."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Set
from functools import cached_property
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.diagnosis.entrances.objects import client_of
from knarr.diagnosis.entrances.routes import BUILT_IN, CLASS_ANNOTATION
from knarr.diagnosis.entrances.rows import OUTSIDE, Client, Entrance, Key, Obstacle, Target, port_text
from knarr.diagnosis.entrances.table import Entrances
from knarr.kits.objects import annotations_of, at
from knarr.kits.text.wording import format_names
from knarr.plan_engine.course import Course
from knarr.plan_engine.entrance_tables import Tables
from knarr.plan_engine.entrance_wording import describe
from knarr.plan_engine.listening import Sockets
from knarr.plan_engine.records import Ref, State

CLOSED: Final = "entrance-closed"
DOUBTED: Final = "entrance"
_MISLED: Final = "entrance-misled"
#: These obstacle codes depend on which clients are running. So for an in-cluster port, they are reported only if a
#: client has lost its access.
_CLIENT_DEPENDENT_CODES: Final = ("ClientNotAllowed", "EgressNotAllowed", "DnsNotAllowed", "UnknownClient")
#: Clients in these namespaces are ignored. They reach an application's Service only to serve a route, and the route has
#: its own row.
_SYSTEM_NAMESPACES: Final = ("kube-system", BUILT_IN[0])


class Failure(NamedTuple):
    """How an entrance (a row) fails. Rows with equal failures share a line of the report.

    code: the obstacle's code, or "Removed".
    clients: the blocked clients, if only some are blocked.
    """

    type: str
    subject: Ref
    cause: str
    code: str = ""
    is_partial: bool = False
    clients: frozenset[Client] = frozenset()


class EntranceState(NamedTuple):
    state: State
    table: Entrances
    rows: Mapping[Key, Entrance]


def source_of(row: Entrance) -> Ref:
    if row.source.kind == "Pod" and row.way.targets:
        client = client_of(row.way.targets[0].replicas)
        return Ref(client.kind, client.namespace, client.name)
    return Ref(row.source.kind, row.source.namespace, row.source.name)


def row_serving(key: Key, rows: Mapping[Key, Entrance]) -> Entrance | None:
    """The row that serves requests to the address `key`.

    This is the row with that key, or else a route with a shorter path or a wildcard host.
    """
    if key in rows or key.kind != "route":
        return rows.get(key)
    scheme, _, rest = key.name.partition("://")
    authority, _, path = rest.partition("/")
    host, colon, port = authority.partition(":")
    parts = path.split("/")
    for name in (host, f"*.{host.partition('.')[2]}", "*"):
        origin = f"{scheme}://{name}{colon}{port}/"
        prefixes = (Key("route", origin + "/".join(parts[:count])) for count in range(len(parts), -1, -1))
        if found := next((rows[each] for each in prefixes if each in rows), None):
            return found
    return rows.get(Key("route", f"{scheme}://*{colon}{port}/", "default"))


class Comparison:
    """Compares one moment with the state before the change. The methods raise TooMuchWork."""

    def __init__(
        self, course: Course, tables: Tables, sockets: Sockets, before: EntranceState, now: EntranceState
    ) -> None:
        self._course = course
        self._records = tables.records
        self._sockets = sockets
        self._before = before
        self._now = now

    def failures(self, old: Entrance, *, has_clients: bool) -> list[Failure]:
        """The failures that `old`, a row from before the change, has at this moment.

        has_clients: whether to also compare which clients the NetworkPolicies admit.
        """
        if old.way.state == "closed":
            return []
        new = row_serving(old.key, self._now.rows)
        if new is None:
            return self._removal_failures(old)
        end = self._new_obstacle(old, new)
        if end and (old.key.kind != "service" or end.code not in _CLIENT_DEPENDENT_CODES):
            subject = self._subject(old, new, end)
            return [Failure(CLOSED, subject, describe(end), end.code, is_partial=bool(new.way.ready and new.way.end))]
        if has_clients and old.key.kind == "service" and (found := list(self._lost_clients(old, new))):
            return found
        failure = (
            self._failure_for_other_workloads(old, new)
            or self._lost_nodes_failure(old, new)
            or self._doubt_failure(old, new)
        )
        return [failure] if failure else []

    def takeover_failure(self, new: Entrance) -> Failure | None:
        """Return a failure if a new route takes over the requests of a working route, but cannot serve them."""
        old = row_serving(new.key, self._before.rows)
        end = new.way.end
        if old and old.key != new.key and not old.way.end and end and end.link in ("service", "pod", "policy"):
            return Failure(CLOSED, source_of(new), describe(end), is_partial=bool(new.way.ready))
        return None

    def _removal_failures(self, old: Entrance) -> list[Failure]:
        source = source_of(old)
        item = self._now.state.routing.get(source)
        if old.source.kind == "Pod":
            cause = "no running pod has this host port"
        elif item is None:
            cause = "it is deleted"
        elif source.kind != "Service":
            cause = "it no longer has this host and path"
        elif not (item["spec"].get("ports") or self._before.state.routing[source]["spec"].get("ports")):
            # Not a failure: if a Service declares no ports, its rows for ports come and go with its pods. The
            # Service's name has a separate row.
            return []
        else:
            cause = "it no longer has this port"
        return [Failure(CLOSED, source, cause, "Removed")]

    def _new_obstacle(self, old: Entrance, new: Entrance) -> Obstacle | None:
        doubt = new.way.doubt
        if doubt and doubt.code == "UnknownClass" and not (old.way.doubt and old.way.doubt.code == doubt.code):
            # No controller serves the route's class any more. That is an obstacle even if the route's status has an
            # address, because the address is left over from the former controller.
            return doubt
        return None if old.way.end and new.way.ready else new.way.end

    def _subject(self, old: Entrance, new: Entrance, end: Obstacle) -> Ref:
        """The object that all rows with this cause have in common."""
        if end.code == "ControllerDown":
            return Ref("Service", *BUILT_IN)
        if end.link == "policy":
            return _policy_of(end)
        if end.link in ("service", "pod") and len(new.backends) == 1 and new.backends == old.backends:
            return Ref("Service", *new.backends[0][:2])
        return source_of(new if new.way.targets or new.source.kind != "Pod" else old)

    def _lost_clients(self, old: Entrance, new: Entrance) -> Iterator[Failure]:
        if not (old.way.targets and new.way.targets):
            return
        servers = {client_of(each.replicas) for each in new.way.targets}
        lost = self._before.table.clients(old) - self._now.table.clients(new) - servers - {OUTSIDE}
        own = {each.namespace for each in servers}
        is_unpublished = bool(lost) and self._is_unpublished(old)
        if is_unpublished and self._is_moved(old, servers):
            lost = frozenset(each for each in lost if each.namespace in own)
        by_cause: defaultdict[tuple[Ref, str, str], set[Client]] = defaultdict(set)
        for client in (each for each in lost if each.namespace not in _SYSTEM_NAMESPACES):
            if end := self._now.table.policies.refusal(client, new.way.targets):
                code = "Removed" if is_unpublished and client.namespace not in own else ""
                by_cause[_policy_of(end), describe(end), code].add(client)
        for (policy, cause, code), clients in by_cause.items():
            if _address_blocks(self._now.state.routing.get(policy)):
                yield Failure(DOUBTED, policy, "it lets addresses pass, and those of pods are not known")
            else:
                yield Failure(CLOSED, policy, cause, code, clients=frozenset(clients))

    def _is_unpublished(self, old: Entrance) -> bool:
        """Whether the change unpublishes an entrance's port, which was public and open to all clients before.

        Other namespaces then lose access to the port, as outside clients do.
        """
        before, now = self._public_ports
        return _ports_behind(old) <= before - now and OUTSIDE in self._before.table.clients(old)

    def _is_moved(self, old: Entrance, servers: Set[Client]) -> bool:
        """Whether an entrance's Service declares no ports, and another port of the same pods has become public.

        Other namespaces then get the new port, as outside clients do. The public row says whether that port works.
        """
        before, now = self._public_ports
        is_by_name = all(each.port is None for each in old.backends)
        return is_by_name and any(server in servers for server, _, _ in now - before)

    @cached_property
    def _public_ports(self) -> list[set[tuple[Client, str, int]]]:
        """The public ports before the change, and now."""
        sides = ((row for row in each.rows.values() if row.key.kind != "service") for each in (self._before, self._now))
        return [{port for row in rows for port in _ports_behind(row)} for rows in sides]

    def _failure_for_other_workloads(self, old: Entrance, new: Entrance) -> Failure | None:
        """Return a failure if the entrance now leads to different workloads than before.

        A new workload with the same image name as an old one counts as a new version, and not as a different workload.
        """
        if not old.way.targets:
            return None
        known = {client_of(each.replicas) for each in old.way.targets}
        images = {name for each in old.way.targets for name in self._image_names(each)}
        strangers = {
            str(client)
            for each in new.way.targets
            if (client := client_of(each.replicas)) not in known
            and (
                self._course.ready_before[Ref(client.kind, client.namespace, client.name)]
                or images.isdisjoint(self._image_names(each))
            )
        }
        if not strangers:
            return None
        subject = Ref("Service", *new.backends[0][:2]) if new.backends == old.backends != () else source_of(new)
        cause = f"{format_names(sorted(strangers))}, where {format_names(sorted(map(str, known)))} answered"
        return Failure(_MISLED, subject, cause)

    def _image_names(self, target: Target) -> set[str]:
        images = self._records[target.replicas.sample.uid].images
        return {each.partition("@")[0].rpartition("/")[2].partition(":")[0] for each in images}

    def _lost_nodes_failure(self, old: Entrance, new: Entrance) -> Failure | None:
        """Return a failure if some nodes no longer answer on an entrance.

        Clients that use a node's address keep connecting to that node, so their requests fail. A load balancer with its
        own address is not affected, because that address moves with the pods.
        """
        has_own_address = old.key.kind == "published" and not old.key.name.endswith("of the nodes")
        if not new.is_local or not new.way.nodes or has_own_address:
            return None
        served = old.way.nodes if old.is_local else self._working_nodes
        if silent := sorted((served & self._working_nodes) - new.way.nodes):
            cause = f"only nodes with a ready pod answer, and {format_names(silent)} has none"
            return Failure(CLOSED, source_of(new), cause, is_partial=True)
        return None

    @cached_property
    def _working_nodes(self) -> frozenset[str]:
        return frozenset(name for (_, name), node in self._now.state.nodes.items() if node.state == "True")

    def _doubt_failure(self, old: Entrance, new: Entrance) -> Failure | None:
        source, doubt = source_of(new), new.way.doubt
        if port := self._unproven_port(old, new):
            subject = Ref("Service", *new.backends[0][:2]) if new.backends == old.backends != () else source
            return Failure(DOUBTED, subject, f"it is not known whether the pods serve the same on port {port}")
        items = self._before.state.routing.get(source_of(old)), self._now.state.routing.get(source)
        former, host = (at(each, "spec", "externalName") for each in items)
        if former and former != host:
            return Failure(DOUBTED, source, f"it leads to {host or 'its own endpoints'} instead of {former}")
        if (
            doubt
            and doubt.code != "PortMismatch"
            and (old.key.kind != "service" or doubt.code not in _CLIENT_DEPENDENT_CODES)
        ):
            has_changed = doubt != old.way.doubt or _controller_and_tls_fields(items[0]) != _controller_and_tls_fields(
                items[1]
            )
            if has_changed and (old.key.kind == "route" or doubt.code != "HostConflict"):
                return Failure(DOUBTED, source, describe(doubt))
        if old.key.kind == "service":
            return None
        earlier, current = map(_restricting_settings, items)
        if changed := sorted(name for name in {*earlier, *current} if earlier.get(name) != current.get(name)):
            return Failure(DOUBTED, source, f"a plan does not judge {format_names(changed)}")
        for target in new.way.targets[:1] if old.key.kind == "published" and old.way.targets else ():
            blocks = _admitted_blocks(self._now.table, target)
            if blocks and "0.0.0.0/0" not in blocks and not _is_wider(blocks, self._before.table, old.way.targets[0]):
                return Failure(DOUBTED, source, f"policies let in only {format_names(sorted(blocks))}")
        return None

    def _unproven_port(self, old: Entrance, new: Entrance) -> str:
        """The name of a port that may not work, or "".

        A port is in doubt if it got no requests before, or if the pod runs a new program that seems to use another
        port. A new program's port is assumed to work if a probe checks that port.
        """
        used = {(each.protocol, each.port) for each in old.way.targets}
        named = [_named_ports(each) for each in old.way.targets]
        for target in new.way.targets if used else ():
            pod = target.replicas.sample
            is_same = self._sockets.runs_as_before(pod.namespace, self._records[pod.uid])
            if not is_same and target.port in pod.probed_ports:
                continue
            has_moved = not is_same and all(
                _is_port_replaced(target.port, each, _named_ports(target)) for each in named
            )
            if has_moved or (target.protocol, target.port) not in used:
                return port_text(target.port, target.protocol)
        return ""


def _ports_behind(row: Entrance) -> set[tuple[Client, str, int]]:
    return {(client_of(each.replicas), each.protocol, each.port) for each in row.way.targets}


def _named_ports(target: Target) -> tuple[Set[int], Set[int]]:
    """The pods' declared ports, and the ports that the pods must open to become ready."""
    pod = target.replicas.sample
    return {number for _, number, _ in pod.ports}, pod.probed_ports


def _is_port_replaced(port: int, old: tuple[Set[int], Set[int]], new: tuple[Set[int], Set[int]]) -> bool:
    """Whether another port has replaced `port`, among either the declared ports or the probed ones."""
    return any(port not in now and now - then and then - now for then, now in zip(old, new, strict=True))


def _policy_of(end: Obstacle) -> Ref:
    return Ref("NetworkPolicy", end.fields["namespace"], end.fields["policies"].partition(",")[0])


def _address_blocks(policy: Object | None, peers: tuple[str, ...] = ("from", "to")) -> set[str]:
    rules = (*(at(policy, "spec", "ingress") or ()), *(at(policy, "spec", "egress") or ()))
    blocks = (peer.get("ipBlock") for rule in rules for name in peers for peer in rule.get(name) or ())
    return {" except ".join((each["cidr"], *(each.get("except") or ()))) for each in blocks if each}


def _admitted_blocks(table: Entrances, target: Target) -> set[str]:
    policies = table.policies.selecting(target.replicas, "ingress")
    return {block for each in policies for block in _address_blocks(each, ("from",))}


def _is_wider(blocks: set[str], earlier: Entrances, target: Target) -> bool:
    admitted = _admitted_blocks(earlier, target)
    return bool(admitted) and admitted <= blocks


def _controller_and_tls_fields(route: Object | None) -> list[object]:
    """What a route says about its controller and its certificates."""
    fields = [at(route, "spec", name) for name in ("ingressClassName", "tls", "parentRefs")]
    return [*fields, annotations_of(route).get(CLASS_ANNOTATION)]


def _restricting_settings(item: Object | None) -> Object:
    """The settings with which a controller may turn requests away, or send them elsewhere."""
    found: Object = {}
    if ranges := at(item, "spec", "loadBalancerSourceRanges"):
        found["loadBalancerSourceRanges"] = ranges
    if filters := [each["filters"] for each in at(item, "spec", "rules") or () if each.get("filters")]:
        found["filters"] = filters
    return found
