"""`Switching` lets the steps of a change add gates to the workloads that they write, and wait for those workloads."""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from knarr.client.errors import ApiError, Forbidden
from knarr.client.http import HttpClient
from knarr.client.outages import OUTAGE_SECONDS_MAX, is_outage
from knarr.client.resources import PODS
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.release_gate import Check, HoldReason, gate_annotation, has_answered, hold_of
from knarr.diagnosis import diagnose
from knarr.diagnosis.pod_facts import fetch_facts
from knarr.kits.objects import (
    Object,
    annotations_of,
    at,
    condition,
    is_active,
    is_outdated,
    is_ready,
    name_of,
    namespace_of,
    uid_of,
)
from knarr.releasing.change import Options
from knarr.releasing.errors import Fault
from knarr.releasing.rollouts import Rollout, container_statuses, read_deleted_job, read_rollout
from knarr.releasing.stalls import creation_failure, is_knarr, is_silent, lasting_fault
from knarr.releasing.symptoms import RESTARTS_MAX, symptoms, waits_for_volume
from knarr.releasing.writes import deletes_itself, runs_now, template_digest
from knarr.undo.stuck_pods import delete_stuck_pods

POLL_SECONDS: Final = 0.2
OTHER_ANSWER: Final = "if it is meant to answer differently now, use --accept entrance"
#: If no container of a new pod has started for this long, `why` decides whether the start has failed or is only slow.
_STALL_SECONDS: Final = 15.0


class Switching:
    """Implements `Switch`. Only the workloads in `followed` can fail or be waited for."""

    def __init__(
        self, http: HttpClient, options: Options, title: Callable[[ObjectRef], str], guard: Callable[[], object]
    ) -> None:
        """guard: a function that raises if this command must not go on."""
        self.followed: set[ObjectRef] = set()
        self.newcomers: set[ObjectRef] = set()  # Nothing that worked before depends on these workloads.
        # For each workload: its template as the server stores it, and the checks of its gate.
        self.gates: dict[ObjectRef, tuple[Object, list[Check]]] = {}
        self.earlier_pods: set[str] = set()  # the uids of the pods that stay when a workload is only scaled
        self.ignored_pods: set[str] = set()  # the uids of the pods that had ended before the command
        self.rollouts: dict[ObjectRef, Rollout] = {}  # as last seen
        self.is_patient = True  # Whether a new pod may exit a few times while it waits for another workload.
        self.on_namespace: Callable[[], object] = lambda: None  # called after the write of a namespace
        self._http = http
        self._options = options
        self._title = title
        self._guard = guard
        self.deadline = time.monotonic() + options.timeout_seconds
        self._done: set[ObjectRef] = set()
        self._since: dict[tuple[ObjectRef, str], float] = {}  # when each present symptom was first seen
        # For each stalled pod or workload, by uid: when it was first seen or last diagnosed.
        self._asked_at: dict[str, float] = {}
        self._old_ports: dict[ObjectRef, set[int]] = {}
        self._outage_since: float | None = None

    @property
    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def sleep(self, seconds: float) -> None:
        if self._options.stop.wait(seconds):
            raise KeyboardInterrupt
        self._guard()

    def gated(self, item: Object) -> Object:
        self.sleep(0)
        for ref, (template, checks) in self.gates.items():
            if (ref.kind, ref.name) == (item["kind"], name_of(item)) and namespace_of(item) in ("", ref.namespace):
                annotations = annotations_of(item) | gate_annotation(template, checks)
                return item | {"metadata": item["metadata"] | {"annotations": annotations}}
        return item

    def note_written(self, item: Object) -> None:
        if item.get("kind") == "Job":
            self.rollouts[ref_of(item)] = Rollout(item, [], [])
        elif item.get("kind") == "Namespace":
            self.on_namespace()

    def note_old_ports(self, rollout: Rollout) -> None:
        """Note the ports on which the old pods listen, before the first write. Only knarr's nodes report them."""
        pod = next((each for each in (*rollout.new_pods, *rollout.old_pods) if is_ready(each)), None)
        if pod is not None:
            with suppress(ApiError, ValueError, TypeError, KeyError, AttributeError):
                facts = finish(fetch_facts(self._http, pod["spec"]["nodeName"], namespace_of(pod)))
                self._old_ports[ref_of(rollout.workload)] = {each.port for each in facts[uid_of(pod)].listeners or ()}

    def check(self, workloads: Sequence[Object]) -> None:
        self.check_rollouts(self._refs(workloads))

    def wait(self, workloads: Sequence[Object], meanwhile: Callable[[], object] = lambda: None) -> None:
        self.wait_for(self._refs(workloads), meanwhile)

    def wait_for(self, refs: Collection[ObjectRef], meanwhile: Callable[[], object] = lambda: None) -> None:
        while refs:
            if self.check_rollouts(refs):
                meanwhile()
                unfinished = [each for each in sorted(refs) if not self.rollouts[each].is_done]
                if not unfinished:
                    return
                if self.seconds_left <= 0:
                    raise self._timeout(unfinished[0])
            self.sleep(POLL_SECONDS)

    def await_restarts(self, digests: Mapping[ObjectRef, str]) -> list[ObjectRef]:
        """Wait until a controller has restarted these workloads for their new configuration.

        digests: of their templates before the restart.
        Returns the workloads that were not restarted in time. Kubernetes restarts none.
        """
        waiting = set(digests)
        is_expected = bool(waiting) and self.retry_read(partial(is_knarr, self._http))
        while is_expected and waiting and self.seconds_left > 0:
            self.sleep(POLL_SECONDS)
            for ref in sorted(waiting):
                rollout = self.retry_read(partial(read_rollout, self._http, ref))
                if rollout and template_digest(rollout.workload) != digests[ref]:
                    self.follow(ref)
                    waiting.remove(ref)
                elif rollout is None or not (rollout.new_pods or rollout.old_pods):  # No pod has the old values.
                    waiting.remove(ref)
        self.wait_for(self.followed.intersection(digests))
        return sorted(waiting)

    def follow(self, ref: ObjectRef) -> None:
        """Start following a workload whose pod template has changed."""
        self._done.discard(ref)
        self.followed.add(ref)

    def are_done(self, refs: Collection[ObjectRef]) -> bool:
        """Whether these rollouts were done when they were last seen."""
        return all(self.rollouts[each].is_done for each in refs)

    def has_ready_pod(self, workload: Object) -> bool:
        rollout = self.rollouts.get(ref_of(workload))
        return rollout is not None and any(map(is_ready, rollout.new_pods))

    def ungated(self) -> list[ObjectRef]:
        """The workloads whose new pods became ready without the checks of their gates."""

        def is_untried(pod: Object) -> bool:
            return is_ready(pod) and not has_answered(pod) and uid_of(pod) not in self.earlier_pods

        gated = (ref for ref, (_, checks) in self.gates.items() if checks and ref in self.rollouts)
        gated = (ref for ref in gated if not self.rollouts[ref].waits_for_user)
        return [ref for ref in gated if any(map(is_untried, self.rollouts[ref].new_pods))]

    def _refs(self, workloads: Sequence[Object]) -> list[ObjectRef]:
        """The references of the followed workloads among these. A caller's objects may lack their namespace."""
        names = {(each["kind"], namespace_of(each), name_of(each)) for each in workloads if runs_now(each)}
        return [ref for ref in self.followed if ref[1:] in names or (ref.kind, "", ref.name) in names]

    def check_rollouts(self, refs: Collection[ObjectRef]) -> bool:
        """Fail if the new pods of these workloads clearly cannot work. Returns False if the server is unavailable."""
        self._guard()
        try:
            for ref in sorted(refs):
                self._judge(ref)
        except ApiError as error:
            self._tolerate(error)
            return False
        self._outage_since = None
        return True

    def retry_read[T](self, read: Callable[[], T]) -> T:
        """Run a read-only step, and repeat it while the server is unavailable."""
        while True:
            try:
                result = read()
            except ApiError as error:
                self._tolerate(error)
                self.sleep(POLL_SECONDS)
            else:
                self._outage_since = None
                return result

    def _tolerate(self, error: ApiError) -> None:
        """Raise the error, unless it is part of an outage that may still end."""
        self._outage_since = self._outage_since or time.monotonic()
        if not is_outage(error) or time.monotonic() - self._outage_since >= OUTAGE_SECONDS_MAX:
            raise error

    def _judge(self, ref: ObjectRef) -> None:
        rollout = read_rollout(self._http, ref) or self._ended_job(ref)
        if rollout is None:
            raise Fault(f"{self._title(ref)} was deleted meanwhile")
        rollout = replace(rollout, new_pods=[x for x in rollout.new_pods if uid_of(x) not in self.ignored_pods])
        self.rollouts[ref] = rollout
        if rollout.waits_for_user:
            return
        if rollout.is_done:
            if ref not in self._done:
                state = "stopped" if at(rollout.workload, "spec", "replicas") == 0 else "ready"
                self._options.say(f"{self._title(ref)} is {'complete' if ref.kind == 'Job' else state}")
            self._done.add(ref)
        has_served = ref in self._done and ref not in self.newcomers
        restarts_max = 0 if has_served else RESTARTS_MAX if self.is_patient else 1
        now = time.monotonic()
        found = list(symptoms(rollout, restarts_max, self._old_ports.get(ref, ())))
        present = {(ref, each.key) for each in found}
        self._since = {key: since for key, since in self._since.items() if key[0] != ref or key in present}
        for each in found:
            if now - self._since.setdefault((ref, each.key), now) >= each.seconds:
                raise Fault(f"{self._title(ref)} {each.text}", rollout.workload, OTHER_ANSWER if each.is_answer else "")
        self._ask_about_stall(ref, rollout)
        # Delete stuck old pods only while all new pods are ready. Otherwise the new template may be broken, and each
        # replacement pod would expose more data to it.
        is_stuck = all(map(is_ready, rollout.new_pods)) and not all(map(is_ready, rollout.old_pods))
        if ref.kind == "StatefulSet" and is_stuck:
            with suppress(Forbidden):
                finish(delete_stuck_pods(self._http, rollout.workload))

    def _ended_job(self, ref: ObjectRef) -> Rollout | None:
        """The last state of a Job that has ended, and is gone now."""
        last = self.rollouts.get(ref) if ref.kind == "Job" else None
        if last and not last.is_done and deletes_itself(last.workload):
            last = read_deleted_job(self._http, last.workload)
        return last if last and (last.is_done or condition(last.workload, "Failed", "True")) else None

    def _ask_about_stall(self, ref: ObjectRef, rollout: Rollout) -> None:
        """Find out from time to time whether a rollout that stands still can ever go on.

        The pods' statuses are not enough. A volume that cannot be mounted, or a rejected pod, shows only in Events.
        """
        if (stalled := _stalled_object(rollout)) is None:
            return
        now = time.monotonic()
        if now - self._asked_at.setdefault(uid_of(stalled), now) < _STALL_SECONDS:
            return
        self._asked_at[uid_of(stalled)] = now
        with suppress(ApiError):  # The pod may be gone by now, and the user may not be allowed to read Events.
            if cause := self._cause_of_stall(rollout, stalled):
                raise Fault(f"{self._title(ref)} cannot start: {cause}", rollout.workload)

    def _cause_of_stall(self, rollout: Rollout, stalled: Object) -> str:
        if stalled is rollout.workload and stalled["kind"] != "Pod":
            return creation_failure(self._http, stalled)
        if stalled not in rollout.stopping_pods:
            return lasting_fault(finish(diagnose(self._http, PODS, name_of(stalled), namespace_of(stalled))))
        node = stalled["spec"].get("nodeName")
        is_cut_off = node and is_silent(self._http, node)
        return f"its earlier pod cannot stop, because the node {node} does not respond" if is_cut_off else ""

    def _timeout(self, ref: ObjectRef) -> Fault:
        rollout = self.rollouts[ref]
        state = "complete" if ref.kind == "Job" else "ready"
        message = f"{self._title(ref)} is not {state} after {self._options.timeout_seconds:g} s"
        holds = (hold for pod in rollout.new_pods if (hold := hold_of(pod)) and hold.reason != HoldReason.NOT_TRIED)
        if hold := next(holds, None):
            message += f": {hold}"
        return Fault(message, rollout.workload, "if it is only slow, give it a longer timeout")


def _stalled_object(rollout: Rollout) -> Object | None:
    """What a rollout waits for: a pod that must stop first, a pod that has not started, or the creation of a pod."""
    if rollout.stopping_pods:
        return None if rollout.is_done or any(map(is_active, rollout.new_pods)) else rollout.stopping_pods[0]
    workload = rollout.workload
    active = list(filter(is_active, rollout.new_pods))
    if pod := next((each for each in active if _is_being_created(each) or waits_for_volume(each)), None):
        return pod
    lacks_pods = not active if workload["kind"] == "Job" else all(map(is_ready, active)) and not is_outdated(workload)
    return workload if lacks_pods and not rollout.is_done else None


def _is_being_created(pod: Object) -> bool:
    is_placed = is_active(pod) and at(pod, "spec", "nodeName")
    statuses = container_statuses(pod)
    return bool(is_placed) and all(at(each, "state", "waiting") and not each.get("lastState") for each in statuses)
