"""Tries the entrances of a release for real, before and after it.

    probes = Probes(http, items)
    probes.try_before()
    probes.gate_for(workload)    what its new pods must answer before they get requests
    probes.try_ahead(routes)     whether the pods behind these routes answer
    probes.verify(clock)         when the routes have changed

trials.py sends the requests, and judging.py compares the results.
The client must be a blocking one, and the methods raise ApiError.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from knarr.client.http import HttpClient
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.release_gate import Check, describe_status
from knarr.diagnosis.entrances.objects import ROUTE_KINDS, client_of
from knarr.diagnosis.entrances.routes import BUILT_IN
from knarr.diagnosis.entrances.rows import Entrance, Key, obstacle
from knarr.kits.objects import Object, at, namespace_of
from knarr.kits.text.wording import format_names
from knarr.pods import selects
from knarr.releasing import judging
from knarr.releasing.gates import Gates, leads_to
from knarr.releasing.judging import Complaint
from knarr.releasing.problems import Clock, Problem
from knarr.releasing.survey import Survey
from knarr.releasing.trials import Trial, Trials

RETRY_SECONDS: Final = 1.0
_ANNOUNCE_SECONDS: Final = 10.0
_SOURCES: Final = ("Service", "Ingress", "HTTPRoute")


@dataclass(slots=True)
class Verification:
    """The result of trying the entrances.

    untried: a sentence for each reason why entrances were not tried in full.
    worse: each entrance that answers worse than before, even if that is not yet a failure.
    bad_gateways: the public entrances whose proxy found no server before the release, and still finds none.
    erring: the public entrances that give an error, and did not answer before the release.
    still_erring: the public entrances that give an error, and also gave one before the release.
    removed: the entrances that answered before, and that the release has removed.
    unserved: the routes that lead to working pods, while their controller has no ready pod.
    """

    failures: list[Problem] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    untried: list[str] = field(default_factory=list)
    worse: list[Trial] = field(default_factory=list)
    bad_gateways: list[Problem] = field(default_factory=list)
    erring: list[Problem] = field(default_factory=list)
    still_erring: list[Problem] = field(default_factory=list)
    removed: list[Key] = field(default_factory=list)
    unserved: list[Trial] = field(default_factory=list)


class Probes:
    """Tries the entrances of a release.

    items: the objects of the release, each with its namespace. leaving: the objects that the release removes.
    unpublished: the Services that keep their ports, but no longer publish them. Losing their public entrances is a
    fault. Any other entrance that no longer exists was removed on purpose, so the result only lists it.
    """

    def __init__(
        self,
        http: HttpClient,
        items: Sequence[Object],
        leaving: Sequence[Object] = (),
        unpublished: Collection[ObjectRef] = (),
    ) -> None:
        self._unpublished = unpublished
        self._http = http
        self._items = {ref_of(each): each for each in items}
        self._leaving = set(map(ref_of, leaving))
        self._namespaces = sorted({ref.namespace for ref in (*self._items, *self._leaving)} - {""})
        self._trials = Trials(http)
        self._before: dict[Key, Trial] = {}
        self._gates = Gates([], [])
        self._faulty_since: dict[Key, float] = {}
        self._bad_tries: Counter[Key] = Counter()  # each entrance's failed tries in a row

    def try_before(self) -> None:
        survey = Survey(self._http, self._namespaces)
        self._begin(survey, self._trials.run(survey, self._rows(survey, without=())))

    def save(self) -> list[Any]:
        """The results of `try_before`, in a form for `json.dumps`."""
        return list(self._before.values())

    def restore(self, saved: Sequence[Any]) -> None:
        """Restore saved trials, in place of `try_before`. Also raises TypeError and ValueError."""
        self._begin(Survey(self._http, self._namespaces), [Trial.from_json(each) for each in saved])

    def _begin(self, survey: Survey, trials: Sequence[Trial]) -> None:
        self._trials.remember(trials)
        self._before = {each.key: each for each in trials}
        after = {ref: each for ref, each in survey.items.items() if ref not in self._leaving} | self._items
        self._gates = Gates(trials, [each for ref, each in after.items() if ref.kind in _SOURCES])

    def gate_for(self, workload: Object) -> list[Check]:
        """The checks for the workload's new pods: one per entrance that answered before and will lead to these pods."""
        return self._gates.checks_for(workload)

    def reaches(self, trial: Trial, workload: Object) -> bool:
        is_selected = any(leads_to(each, workload) for each in self._gates.services_of(trial))
        return is_selected or any(self._gates.ports_of(trial, workload))

    def trials_before(self, workload: Object) -> list[Trial]:
        """The pre-release trials that reached a port of the workload's pods."""
        return [each for each in self._before.values() if each.check and each.is_open and self.reaches(each, workload)]

    def forget_faults(self) -> None:
        """Restart each fault's grace period, after a repair."""
        self._faulty_since = {}
        self._bad_tries.clear()

    def _lasting_complaints(self, complaints: Sequence[Complaint], now: float) -> list[Complaint]:
        """Note the complaints of one round. Returns those that have lasted long enough to count."""
        self._faulty_since = {each.trial.key: self._faulty_since.get(each.trial.key, now) for each in complaints}
        self._bad_tries = Counter({key: self._bad_tries[key] + 1 for key in self._faulty_since})
        lasting = (each for each in complaints if now - self._faulty_since[each.trial.key] >= each.seconds)
        return [each for each in lasting if not each.is_failure or self._bad_tries[each.trial.key] >= judging.TRIES_MIN]

    def try_ahead(self, routes: Sequence[Object], clock: Clock) -> list[Problem]:
        """Try the pods behind these routes before the routes are written. Returns the entrances that would get worse.

        Only the entrances that move to other pods or ports are tried. The requests go directly to the pods, because no
        controller has seen the routes yet.
        """
        routes = [each for each in routes if each["kind"] in _SOURCES]
        while routes and any(map(_was_served, self._before.values())):
            present = Survey(self._http, self._namespaces)
            survey = present.with_writes(routes, [each for each in self._leaving if each.kind in _SOURCES])
            targets = {each.key: _targets_of(each) for each in self._rows(present, without=())}
            rows = (each for each in self._rows(survey, without=()) if each.key in self._before)
            moved = [each for each in rows if not _targets_of(each) <= targets.get(each.key, set())]
            trials = self._trials.run(survey, moved, only_inside=True)
            judged = (each if each.end and each.end.link == "pod" else each._replace(end=None) for each in trials)
            complaints = [found for each in judged if (found := judging.regression(self._before[each.key], each))]
            if (due := self._lasting_complaints(complaints, clock.now())) or not complaints:
                return self._result(survey, due, {}).failures
            clock.sleep(RETRY_SECONDS)
        return []

    def verify(
        self,
        clock: Clock,
        *,
        is_strict: bool = True,
        seconds_max: float = judging.START_SECONDS,
        say: Callable[[str], object] = lambda text: None,
    ) -> Verification:
        """Try all entrances, and retry each faulty one until its fault has gone or has lasted too long.

        is_strict: whether an entrance that did not answer before can fail the release.
        seconds_max: how long a new program may take to open its first port. say: gets a message if the wait is long.
        """
        settled: dict[Key, Trial] = {}
        is_announced = False
        while True:
            survey = Survey(self._http, self._namespaces)
            rows = self._rows(survey, without=self._leaving)
            after = {each.key: settled[each.key] for each in rows if each.key in settled}
            after |= {
                each.key: each for each in self._trials.run(survey, [row for row in rows if row.key not in after])
            }
            complaints = self._complaints(survey, after, is_strict, seconds_max)
            now = clock.now()
            due = self._lasting_complaints(complaints, now)
            if len(due) == len(complaints) or any(each.is_failure for each in due):
                result = self._result(survey, due, after)
                result.removed = self._removed_entrances(survey, after, {each.trial.key for each in complaints})
                return result
            slow = (each for each in complaints if now - self._faulty_since[each.trial.key] >= _ANNOUNCE_SECONDS)
            if not is_announced and (first := next(slow, None)):
                is_announced = True
                say(f"waiting, because {first.text}")
            settled = {key: each for key, each in after.items() if key not in self._faulty_since and each.is_open}
            clock.sleep(RETRY_SECONDS)

    def _complaints(
        self, survey: Survey, after: dict[Key, Trial], is_strict: bool, start_seconds: float
    ) -> list[Complaint]:
        trials = [
            each
            for each in after.values()
            if not self._is_idle_on_purpose(each) or self._was_served_until_scaled_down(each)
        ]
        compared = (judging.regression(self._before[each.key], each) for each in trials if each.key in self._before)
        complaints = [each for each in compared if each]
        groups: defaultdict[tuple[ObjectRef, str], list[Trial]] = defaultdict(list)
        for each in trials:
            if not each.is_by_name and (each.source in self._items or each.source.kind == "Pod"):
                groups[each.source, each.key.kind].append(each)
        for group in groups.values():
            complaints += judging.judge_new_entrances(group, self._before, is_strict, start_seconds)
        return [*complaints, *self._closed_ports(survey, after), *self._unpublished_ports(after)]

    def _was_served_until_scaled_down(self, trial: Trial) -> bool:
        """Whether an entrance answered before, and keeps its address although its workloads are now scaled to zero."""
        earlier = self._before.get(trial.key)
        is_scaled = all(map(_is_scaled_to_zero, self._workloads_behind(trial)))
        return is_scaled and earlier is not None and _was_served(earlier) and not earlier.is_by_name

    def _unpublished_ports(self, after: dict[Key, Trial]) -> Iterator[Complaint]:
        for key, trial in self._before.items():
            if key.kind == "published" and key not in after and trial.source in self._unpublished and trial.is_open:
                text = f"{key} answered before, but its Service no longer publishes it"
                yield Complaint(trial, text, judging.STATUS_SECONDS)

    def _removed_entrances(self, survey: Survey, after: dict[Key, Trial], faulty: Collection[Key]) -> list[Key]:
        """The entrances that the release has removed.

        A Service's internal entrance is left out if the Service also had a public entrance. If a Service declares no
        ports, its entrances are left out too, because they come and go with its pods.
        """
        lost = [each for key, each in self._before.items() if each.is_open and key not in after and key not in faulty]
        stopped = {each.source for each in lost if any(map(_is_scaled_to_zero, self._workloads_behind(each)))}
        kept = survey.items.keys() - self._leaving - stopped
        public = {each.source for each in self._before.values() if each.key.kind != "service"}
        return [
            each.key
            for each in lost
            if each.key.kind != "service" or not (each.source in public or (each.is_by_name and each.source in kept))
        ]

    def _closed_ports(self, survey: Survey, after: dict[Key, Trial]) -> Iterator[Complaint]:
        """The complaints about closed ports behind Services that declare no ports.

        Such a Service has a row for a port only while a pod listens there, so a closed port shows as a missing row.
        """
        for key, trial in self._before.items():
            if key in after or not (trial.check and trial.is_by_name) or trial.source not in survey.items:
                continue
            running = (each for each in self._workloads_behind(trial) if not _may_have_no_pod(each))
            if any(port for each in running for port in self._gates.ports_of(trial, each)):
                now = trial._replace(end=obstacle("pod", "NotListening", port=trial.check.port), listeners=())
                yield from filter(None, [judging.regression(trial, now)])

    def _result(self, survey: Survey, complaints: Sequence[Complaint], after: dict[Key, Trial]) -> Verification:
        """Summarize the complaints.

        If several entrances lead to one port, only one is reported. A public entrance is preferred to an internal one.
        """
        result = Verification()
        first: dict[object, Complaint] = {}
        for each in sorted(complaints, key=lambda each: (not each.is_failure, each.trial.key.kind == "service")):
            first.setdefault(each.trial.target or each.trial.source, each)
        for each in first.values():
            item = self._items.get(each.trial.source) or survey.items[each.trial.source]
            (result.failures if each.is_failure else result.warnings).append(Problem(item, each.text))
        for key in sorted(after.keys() & self._before.keys(), key=str):
            old, new = self._before[key], after[key]
            if judging.regression(old, new):
                result.worse.append(new)
            elif key.kind != "service" and judging.is_bad_gateway(old) and judging.is_bad_gateway(new):
                text = f"{key} gives the status {new.outside.status or new.inside.status}"
                result.bad_gateways.append(Problem(self._items.get(new.source) or survey.items[new.source], text))
        self._add_errors(result, survey, after)
        result.unserved = self._unserved_routes(after)
        untried = defaultdict(list)
        for key, trial in after.items():
            is_served = trial.target and trial.is_open and trial not in result.unserved
            if is_served and (reason := judging.why_untried(trial)):
                untried[reason].append(str(key))
        result.untried = [f"{format_names(names)} could not be tried {reason}" for reason, names in untried.items()]
        if unread := sorted(survey.unread & {"Pod", "Service", "Ingress"}):
            result.untried.append(f"entrances were left out, because you may not list {format_names(unread)} objects")
        if others := sorted({ref.kind for ref in self._items if ref.kind in ROUTE_KINDS} - {*_SOURCES}):
            result.untried.append(f"routes of the kind {format_names(others)} were tried only at their Services")
        return result

    def _unserved_routes(self, after: dict[Key, Trial]) -> list[Trial]:
        """The routes that do not answer because their ingress controller is down.

        No other check reads the controller's namespace. A controller that is down must not fail the release, because a
        rollback would not repair it.
        """
        silent = [each for each in after.values() if each.key.kind == "route" and not each.outside.status]
        if not silent:
            return []
        survey = Survey(self._http, {*self._namespaces, BUILT_IN[0]})
        sources = [survey.items[ref] for ref in {each.source for each in silent} & survey.items.keys()]
        rows = survey.table.rows_among(sources, has_host_ports=False).values()
        down = {row.key for row in rows if row.way.end and row.way.end.code == "ControllerDown"}
        return [each for each in silent if each.is_open and each.key in down]

    def _add_errors(self, result: Verification, survey: Survey, after: dict[Key, Trial]) -> None:
        for new in (
            each for each in after.values() if each.key.kind != "service" and judging.is_unintended_error(each)
        ):
            text = f"{new.key} gives {describe_status(new.outside.status or new.inside.status)}"
            problem = Problem(self._items.get(new.source) or survey.items[new.source], text)
            old = self._before.get(new.key)
            if old is None or not old.is_open:
                result.erring.append(problem)
            elif judging.is_unintended_error(old):
                result.still_erring.append(problem)

    def _rows(self, survey: Survey, without: Collection[ObjectRef]) -> list[Entrance]:
        """The entrances that the release can change."""
        sources = (each for ref, each in survey.items.items() if ref.kind in _SOURCES and ref not in without)
        rows = survey.table.rows_among(sources, has_host_ports=True).values()
        outer = (each for each in rows if not _is_inner_node_port(survey, each))
        return [each for each in outer if each.key in self._before or self._is_affected(survey, each)]

    def _is_affected(self, survey: Survey, row: Entrance) -> bool:
        services = [service for each in row.backends if (service := survey.service(*each[:2]))]
        if any(ref in self._items or ref in self._leaving for ref in (row.source, *map(ref_of, services))):
            return True
        if any(leads_to(service, each) for service in services for each in self._items.values()):
            return True
        workloads = {ref[1:] for ref in (*self._items, *self._leaving)}
        policies = [each for each in self._items.values() if each["kind"] == "NetworkPolicy"]
        for replicas in (target.replicas for target in row.way.targets):
            namespace, kind, name = client_of(replicas)
            selectors = (at(each, "spec", "podSelector") or {} for each in policies if namespace_of(each) == namespace)
            if (kind, namespace, name) in workloads or any(selects(each, replicas.sample.labels) for each in selectors):
                return True
        return False

    def _workloads_behind(self, trial: Trial) -> list[Object]:
        services = self._gates.services_of(trial)
        return [each for each in self._items.values() if any(leads_to(service, each) for service in services)]

    def _is_idle_on_purpose(self, trial: Trial) -> bool:
        """Whether an entrance has no pod on purpose."""
        if not trial.end or trial.end.code not in ("NoEndpoints", "NoReadyPod", "NoLoadBalancer"):
            return False
        workloads = self._workloads_behind(trial)
        return bool(workloads) and all(map(_may_have_no_pod, workloads))


def _was_served(trial: Trial) -> bool:
    """Whether a real container was behind the entrance."""
    return trial.is_open and bool(trial.target)


def _targets_of(row: Entrance) -> set[tuple[str, int]]:
    return {(pod.uid, each.port) for each in row.way.targets for pod in each.replicas.pods}


def _may_have_no_pod(workload: Object) -> bool:
    return workload["kind"] in ("Job", "CronJob") or _is_scaled_to_zero(workload)


def _is_scaled_to_zero(workload: Object) -> bool:
    return bool(workload["spec"].get("replicas") == 0)


def _is_inner_node_port(survey: Survey, row: Entrance) -> bool:
    """Whether a row is a node port of a LoadBalancer Service. Only the load balancer uses such a port."""
    is_node_port = row.key.kind == "published" and not row.addresses and row.key.name.endswith("of the nodes")
    return is_node_port and at(survey.items.get(row.source), "spec", "type") == "LoadBalancer"
