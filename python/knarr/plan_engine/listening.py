"""Finds the ports on which a copy's pods listen, and reports probes that go to a port on which nothing listens."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from functools import cached_property
from typing import Final

from knarr.client.protocol import Object
from knarr.diagnosis.pod_facts import Listener
from knarr.kits.text.wording import format_names
from knarr.plan_engine.course import Course
from knarr.plan_engine.programs import Probe, Program
from knarr.plan_engine.records import Pod, Ref, State
from knarr.planning.report import Harm, Unknown

_REQUESTS_MAX: Final = 100
# Stop asking for sockets after this many failed requests. Each failure may cost a timeout, and usually means that the
# cluster lacks the feature.
_FAILURES_MAX: Final = 3
_EFFECTS: Final = {
    "startup": "its new pods never become ready",
    "readiness": "its new pods never become ready",
    "liveness": "its new pods are restarted again and again",
}


class Sockets:
    """The sockets of the copy's pods. One real pod represents all pods with the same program and configuration.

    ask: gets a node and a namespace, and returns the sockets of the real pods there, by uid.
    edited: the ConfigMaps and Secrets that the change has written.
    """

    def __init__(self, before: State, ask: Callable[[str, str], Object], edited: Collection[Ref]) -> None:
        self._before = before
        self._ask = ask
        self._edited = edited
        self._replies: dict[tuple[str, str], Object] = {}
        self._failures = 0
        self._found: dict[tuple[str, str], list[Listener] | None] = {}

    def of(self, namespace: str, pod: Pod) -> list[Listener] | None:
        """A pod's listeners; None if they are not known."""
        if not self.runs_as_before(namespace, pod):
            return None
        key = namespace, pod.program.digest
        if key not in self._found:
            self._found[key] = self._read(namespace, self._samples[key])
        return self._found[key]

    def runs_as_before(self, namespace: str, pod: Pod) -> bool:
        """Whether a pod that was ready before the change had the same program and configuration."""
        if (namespace, pod.program.digest) not in self._samples:
            return False
        is_edited = any(Ref(kind, namespace, name) in self._edited for kind, name in pod.program.sources)
        return not is_edited or pod.uid in self._old_uids

    def _read(self, namespace: str, sample: Pod) -> list[Listener] | None:
        place = sample.node, namespace
        may_ask = len(self._replies) < _REQUESTS_MAX and self._failures < _FAILURES_MAX
        if place not in self._replies and may_ask and self._before.node_state(sample.node) == "True":
            self._replies[place] = self._ask(*place)
            self._failures += not self._replies[place]
        sockets = self._replies.get(place, {}).get(sample.uid)
        return None if sockets is None else [Listener(*each) for each in sockets]

    @cached_property
    def _samples(self) -> dict[tuple[str, str], Pod]:
        return {(key[0], pod.program.digest): pod for key, pod in self._before.pods.items() if pod.is_ready}

    @cached_property
    def _old_uids(self) -> set[str]:
        return {pod.uid for pod in self._before.pods.values()}


def judge_probes(course: Course, after: State, sockets: Sockets) -> Iterator[Harm | Unknown]:
    """Check each probe of the new pods, unless its port was already probed before the change.

    This check is needed because every probe succeeds in the copy.
    """
    started: dict[tuple[Ref, Program], Pod] = {}
    for key in {key for moment in course.moments for key in moment.pods}:
        pod, old = after.pods.get(key), course.before.pods.get(key)
        if pod and pod.is_live and pod.program.probes and (old is None or old.uid != pod.uid):
            started[course.workloads[pod.uid], pod.program] = pod
    earlier: defaultdict[Ref, set[Program]] = defaultdict(set)
    for pod in course.before.pods.values() if started else ():
        if pod.is_ready:
            earlier[course.workloads[pod.uid]].add(pod.program)
    for (workload, program), pod in started.items():
        known = {probe.port for each in earlier[workload] for probe in each.probes}
        probes = (each for each in program.probes if each.port not in known)
        findings = (_judge_probe(workload, pod, each, earlier[workload], sockets) for each in probes)
        if finding := next(filter(None, findings), None):
            yield finding


def _judge_probe(
    workload: Ref, pod: Pod, probe: Probe, earlier: Collection[Program], sockets: Sockets
) -> Harm | Unknown | None:
    goal = f"its {probe.kind} probe goes to port {probe.port}"
    if isinstance(probe.port, str):
        fault = "which its container does not name"
    elif (listeners := sockets.of(workload.namespace, pod)) is not None:
        ports = sorted({each.port for each in listeners if each.protocol == "TCP" and not each.is_loopback})
        if probe.port in ports:
            return None
        fault = f"but the program listens on {format_names(list(map(str, ports))) or 'no port that others can reach'}"
    else:
        # Trust the new pod's declared ports only if its program has changed. An unchanged program still listens on its
        # old ports, whatever the pod declares.
        witnesses = [*earlier, *(() if sockets.runs_as_before(workload.namespace, pod) else (pod.program,))]
        if not earlier or any(number == probe.port for each in witnesses for _, number, _ in each.ports):
            return None
        message = f"{goal}, and it is not known whether the program listens there. If not, {_EFFECTS[probe.kind]}"
        return Unknown(type="probe-port", message=message, **workload._asdict())
    message = f"{goal}, {fault}"
    # A liveness probe with an unknown port name is harmless, because it causes no restart.
    if isinstance(probe.port, int) or probe.kind != "liveness":
        return Harm(type="probe", message=f"{message}, so {_EFFECTS[probe.kind]}", **workload._asdict())
    return None
