"""Finds what a change does to the entrances: the ports and routes through which clients reach pods.

It replays the change. At each moment, it compares the affected rows of the table of entrances with the original rows.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final

from knarr.client import resources
from knarr.diagnosis.budget import TooMuchWork
from knarr.diagnosis.entrances.objects import GROUPS
from knarr.diagnosis.entrances.policies import DNS_SERVICE
from knarr.diagnosis.entrances.rows import Entrance, Key, obstacle
from knarr.kits.objects import at
from knarr.kits.text.wording import format_names
from knarr.plan_engine.addresses import lost_address
from knarr.plan_engine.course import Course
from knarr.plan_engine.entrance_rows import CLOSED, DOUBTED, Comparison, EntranceState, Failure, source_of
from knarr.plan_engine.entrance_tables import Scope, Scopes, Tables, rows_in
from knarr.plan_engine.entrance_wording import describe
from knarr.plan_engine.harms import lost_nodes
from knarr.plan_engine.listening import Sockets
from knarr.plan_engine.records import Ref, State
from knarr.planning.harm_types import Impact
from knarr.planning.kinds import COPIED, Coverage
from knarr.planning.report import Harm, Unknown

_MISSING_SERVICE_CODES: Final = ("MissingService", "ControllerDown")
_ENDPOINT_CODES: Final = ("NoEndpoints", "NoReadyPod", "PortMismatch", "ControllerDown")
_ORDER: Final = ("route", "published", "service")


def judge_entrances(course: Course, after: State, sockets: Sockets, coverage: Coverage) -> list[Harm | Unknown]:
    """The harms to the entrances. `course` must have observed `after`."""
    if not course.moments and course.before.nodes == after.nodes:
        return []
    namespaces = coverage.partial.get(resources.PODS.group_resource)
    tables = Tables(course.before, sockets, _unread_kinds(coverage, namespaces), namespaces)
    return _Replay(course, after, sockets, tables).findings()


def _unread_kinds(coverage: Coverage, namespaces: list[str] | None) -> list[str]:
    built_in = [each.kind for each in COPIED if not all(coverage.has(each, name) for name in namespaces or [""])]
    names = {(kind, f"{kind.lower()}{ending}.{group}") for kind, group in GROUPS.items() for ending in ("s", "es")}
    custom = [kind for kind, name in names if name in coverage.unread_custom]
    return built_in + custom


class _Replay:
    def __init__(self, course: Course, after: State, sockets: Sockets, tables: Tables) -> None:
        self._course = course
        self._before = before = course.before
        self._after = after
        self._sockets = sockets
        self._tables = tables
        self._lost_nodes = {name for _, name in lost_nodes(before, after)}
        self._old_rows: dict[Key, Entrance] = {}
        # The failures of each entrance, and whether they last.
        self._failures: dict[Key, tuple[list[Failure], bool]] = {}
        self._emptied: dict[Ref, bool] = {}  # For each Service without a ready endpoint, whether the outage lasts.

    def findings(self) -> list[Harm | Unknown]:
        scopes, whole, state = Scopes(self._course), Scope(), self._before.copy()
        steps = []
        for moment in self._course.moments:
            steps.append(scopes.of(moment, state))
            whole.add(steps[-1])
            moment.apply(state)
        self._old_table = self._tables.of(self._before, whole)
        self._old_rows = rows_in(self._old_table, self._before, whole)
        state = self._before.copy()
        state.nodes = self._after.nodes
        for moment, scope in zip(self._course.moments[:-1], steps, strict=False):
            moment.apply(state)
            if scope.sources or scope.has_host_ports:
                self._compare(state, scope, is_last=False)
        self._compare(self._after, whole, is_last=True)
        return [*self._failure_findings(), *self._unnoticed_losses()]

    def _compare(self, state: State, scope: Scope, *, is_last: bool) -> None:
        table = self._tables.of(state, scope)
        rows = rows_in(table, state, scope)
        before = EntranceState(self._before, self._old_table, self._old_rows)
        comparison = Comparison(self._course, self._tables, self._sockets, before, EntranceState(state, table, rows))
        old_rows = [
            row
            for row in self._old_rows.values()
            if (scope.has_host_ports if row.source.kind == "Pod" else row.source[1:] in scope.sources)
        ]
        for old in old_rows:
            try:
                failures = comparison.failures(old, has_clients=scope.has_clients)
            except TooMuchWork:
                failures = [Failure(DOUBTED, source_of(old), describe(obstacle("policy", "TooComplex")))]
            self._note(old.key, failures, is_last=is_last)
        for key in rows.keys() - self._old_rows.keys() if is_last else ():
            if failure := comparison.takeover_failure(rows[key]):
                self._note(key, [failure], is_last=True)
        for service in _served_services(old_rows) - _served_services(rows.values()):
            spec = at(state.routing.get(service), "spec") or {}
            if spec.get("selector") and spec.get("type") != "ExternalName":
                self._emptied[service] = is_last

    def _note(self, key: Key, failures: list[Failure], *, is_last: bool) -> None:
        """Record an entrance's failures at one moment.

        A definite failure in the final state replaces earlier failures. A possible failure (DOUBTED) never replaces a
        definite one; both are listed.
        """
        earlier = self._failures.get(key, ([], False))[0]
        harms = [each for each in earlier if each.type != DOUBTED]
        if any(each.type != DOUBTED for each in failures):
            if is_last or not harms:
                self._failures[key] = failures, is_last
        elif failures:
            self._failures[key] = harms + failures, False

    def _failure_findings(self) -> Iterator[Harm | Unknown]:
        groups: defaultdict[tuple[Failure, bool], list[Key]] = defaultdict(list)
        for key, (failures, is_lasting) in self._failures.items():
            for failure in failures:
                groups[failure, is_lasting and failure.type != DOUBTED].append(key)
        by_subject: defaultdict[Ref, list[tuple[Failure, bool]]] = defaultdict(list)
        for group in groups:
            by_subject[group[0].subject].append(group)

        def take_closed_rows(service: Ref, codes: Collection[str], *, is_lasting: bool) -> list[Key]:
            """Remove and return the Service's rows that fail with one of `codes`, so that none is reported twice."""
            own = (each for each in by_subject[service] if each[0].code in codes and each[1] <= is_lasting)
            return [key for each in own for key in groups.pop(each, ())]

        lost = {each for name in self._lost_nodes for each in self._before.nodes["", name].addresses}
        for ref, old in self._before.routing.items():
            new = self._after.routing.get(ref)
            if ref.kind == "Service" and (new is not old or lost) and (loss := lost_address(old, new, lost)):
                removed = take_closed_rows(ref, ("Removed",), is_lasting=True)
                orphaned = take_closed_rows(ref, _MISSING_SERVICE_CODES, is_lasting=True) if new is None else []
                harm = _harm("address-lost", ref, loss + _consequence(removed + orphaned), "lasting")
                yield replace(harm, is_removal=not orphaned and not lost)
        for ref, is_lasting in self._emptied.items():
            if ref in self._after.routing:
                keys = take_closed_rows(ref, _ENDPOINT_CODES, is_lasting=is_lasting)
                message = f"it has no ready endpoint {'afterwards' if is_lasting else 'for a moment'}"
                message += ", so pods cannot look up names" if ref[1:] == DNS_SERVICE else _consequence(keys)
                yield _harm("no-endpoints", ref, message, self._impact(keys, is_lasting=is_lasting))
        for (failure, is_lasting), keys in groups.items():
            yield _failure_finding(failure, keys, self._impact(keys, is_lasting=is_lasting), is_lasting=is_lasting)

    def _impact(self, keys: Iterable[Key], *, is_lasting: bool) -> Impact:
        """Whether an outage is lasting or brief.

        An outage that involves a lost node counts as lasting, because replacing that node's pods takes minutes.
        """
        rows = (self._old_rows[each] for each in keys if each in self._old_rows)
        return "lasting" if is_lasting or any(each.way.nodes & self._lost_nodes for each in rows) else "brief"

    def _unnoticed_losses(self) -> Iterator[Harm]:
        """The harms from requests that go to a lost node until the cluster notices the loss.

        The replay does not show these harms, because the copy notices the loss at once, unlike a real cluster.
        """
        for node in sorted(name for name in self._lost_nodes if ("", name) in self._after.nodes):
            keys = [
                key
                for key, row in self._old_rows.items()
                if node in row.way.nodes and key not in self._failures and not row.is_local
            ]
            if keys:
                message = f"some requests to {_names(keys)} fail until it counts as down"
                yield _harm(CLOSED, Ref("Node", "", node), message, "brief")


def _served_services(rows: Iterable[Entrance]) -> set[Ref]:
    """The Services that have a ready endpoint, regardless of which clients may reach it."""
    return {
        source_of(row)
        for row in rows
        if row.key.kind == "service" and (row.way.ready or row.way.targets or row.way.state == "unknown")
    }


def _names(keys: Iterable[Key]) -> str:
    return format_names([str(each) for each in sorted(keys, key=lambda key: (_ORDER.index(key.kind), key))])


def _consequence(keys: list[Key]) -> str:
    return f", so requests to {_names(keys)} fail" if keys else ""


def _harm(kind: str, subject: Ref, message: str, impact: Impact) -> Harm:
    return Harm(type=kind, message=message, impact=impact, **subject._asdict())


def _failure_finding(failure: Failure, keys: list[Key], impact: Impact, *, is_lasting: bool) -> Harm | Unknown:
    subject, when = failure.subject, "" if is_lasting else " for a moment"
    if failure.type == DOUBTED:
        return Unknown(
            type=DOUBTED, message=f"requests to {_names(keys)} may fail: {failure.cause}", **subject._asdict()
        )
    if failure.type != CLOSED:
        return _harm(failure.type, subject, f"requests to {_names(keys)} reach {failure.cause}", impact)
    origin = f" from {format_names(sorted(map(str, failure.clients)))}" if failure.clients else ""
    # Do not name the blocked workloads: the port was open to all, so they may never have used it.
    if failure.clients and failure.code == "Removed":
        origin = " from other namespaces"
    cause = failure.cause.replace(f"the {subject.kind} {subject.name} ", "it ")
    requests = f"requests{origin} to {_names(keys)}"
    if failure.is_partial:
        requests = f"some {requests}"
    harm = _harm(CLOSED, subject, f"{requests} fail{when}: {cause}", impact)
    return replace(harm, is_removal=failure.code == "Removed")
