"""Follows a change from moment to moment, to find effects that the states before and after it do not show."""

from collections import Counter
from typing import NamedTuple

from knarr.client.protocol import Object
from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS
from knarr.plan_engine.records import Key, Pod, Ref, State


class Moment(NamedTuple):
    """The changes since the previous moment. None stands for an object that is gone."""

    pods: dict[Key, Pod | None]
    routing: dict[Ref, Object | None]

    def apply(self, state: State) -> None:
        _update(state.pods, self.pods)
        _update(state.routing, self.routing)


def _changes[K, V](old: dict[K, V], new: dict[K, V]) -> dict[K, V | None]:
    changed: dict[K, V | None] = {key: value for key, value in new.items() if old.get(key) is not value}
    return changed | dict.fromkeys(old.keys() - new.keys())


def _update[K, V](table: dict[K, V], changes: dict[K, V | None]) -> None:
    for key, value in changes.items():
        if value is None:
            del table[key]
        else:
            table[key] = value


class Course:
    """The timeline of a change.

    The first state is the idle cluster before the change. Call `observe` with each later state.
    """

    def __init__(self, state: State) -> None:
        self.before = state.copy()
        # Each pod's workload, by the pod's uid. An entry stays after its workload is deleted.
        self.workloads: dict[str, Ref] = {}
        self.disruptions: dict[str, str] = {}  # The reason for which a pod was evicted, by its uid.
        self.ready_before = self.count_ready(state)
        self.ready_lowest = Counter(self.ready_before)
        self.moments: list[Moment] = []
        self._latest = State(pods=dict(state.pods), routing=dict(state.routing))
        self.restarted: set[str] = set()  # The pods in which a container's image has changed.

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
        moment = Moment(_changes(self._latest.pods, state.pods), _changes(self._latest.routing, state.routing))
        if moment.pods or moment.routing:
            moment.apply(self._latest)
            self.moments.append(moment)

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
    """The workload that users edit, for a pod's direct owner."""
    workload = state.workloads.get(owner)
    return workload.owner if workload and workload.owner and owner.kind in INTERMEDIATE_KINDS else owner
