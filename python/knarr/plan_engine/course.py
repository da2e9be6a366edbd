"""Follows a change from moment to moment, for what the states before and after do not show."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS
from knarr.plan_engine.records import Key, Pod, Ref, Service, State


class Course:
    """Begins with the state at rest before the change. Call `observe` with each later one."""

    def __init__(self, state: State) -> None:
        self.before = state.copy()
        self.workloads: dict[str, Ref] = {}  # By the uid of a pod. It keeps its workload when that is deleted.
        self.disruptions: dict[str, str] = {}  # The reason for which a pod was evicted, by its uid.
        self.ready_before = self.count_ready(state)
        self.ready_lowest = Counter(self.ready_before)
        self._endpoints = find_endpoints(state, state.services)  # Of the Services that have always had one.
        self.lost_endpoints: set[Key] = set()
        self.restarted: set[str] = set()  # The pods whose containers have got other images.

    def observe(self, state: State) -> None:
        for pod in state.pods.values():
            if pod.disruption:
                self.disruptions.setdefault(pod.uid, pod.disruption)
        old = self.before.pods
        restarting = [key for key, pod in state.pods.items() if key in old and self._begins_restart(old[key], pod)]
        if restarting:
            self.restarted.update(state.pods[key].uid for key in restarting)
            state = state.copy()
            state.pods.update({key: state.pods[key]._replace(is_ready=False) for key in restarting})
        self.ready_lowest &= self.count_ready(state)
        self._check_endpoints(state)

    def _check_endpoints(self, state: State) -> None:
        doubtful = {
            key
            for key, pod in self._endpoints.items()
            if key in state.services and not _is_endpoint(state.services[key], state.pods.get(pod))
        }
        others = find_endpoints(state, doubtful)
        self._endpoints |= others
        for key in doubtful - others.keys():
            del self._endpoints[key]
            self.lost_endpoints.add(key)

    def _begins_restart(self, old: Pod, new: Pod) -> bool:
        return (
            old is not new
            and old.uid == new.uid
            and old.images != new.images
            and old.phase == "Running"
            and new.uid not in self.restarted
        )

    def count_ready(self, state: State) -> Counter[Ref]:
        ready: Counter[Ref] = Counter()
        for key, pod in state.pods.items():
            if pod.uid not in self.workloads:
                self.workloads[pod.uid] = top_owner(state, pod.owner) if pod.owner else Ref("Pod", *key)
            if pod.is_ready:
                ready[self.workloads[pod.uid]] += 1
        return ready


def top_owner(state: State, owner: Ref) -> Ref:
    """The workload that users know a pod's direct owner by."""
    workload = state.workloads.get(owner)
    return workload.owner if workload and workload.owner and owner.kind in INTERMEDIATE_KINDS else owner


def find_endpoints(state: State, services: Collection[Key]) -> dict[Key, Key]:
    """For each of the Services that has one, a pod that gets its connections."""
    labels = {(key[0], label) for key in services for label in state.services[key].selector}
    by_label: dict[tuple[str, tuple[str, str]], list[Key]] = {}
    for key, pod in state.pods.items() if labels else ():
        for label in pod.labels:
            if (key[0], label) in labels:
                by_label.setdefault((key[0], label), []).append(key)
    found = {}
    for key in services:
        service = state.services[key]
        candidates = min((by_label.get((key[0], label), []) for label in service.selector), key=len, default=[])
        if pod_key := next((each for each in candidates if _is_endpoint(service, state.pods[each])), None):
            found[key] = pod_key
    return found


def _is_endpoint(service: Service, pod: Pod | None) -> bool:
    if pod is None or pod.phase != "Running" or not (pod.is_ready or service.publishes_unready):
        return False
    has_port = not service.port_names or any(each in pod.port_names for each in service.port_names)
    return has_port and all(label in pod.labels for label in service.selector)
