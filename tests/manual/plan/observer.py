"""Counts what a change does on Kubernetes, by the definitions in docs/reference/plan.md. It uses no code of `plan`."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from tests.manual.plan.changes import Change
from tests.manual.plan.clusters import Object, name_of
from tests.manual.plan.view import View, condition, is_active, is_deleted, is_ready, phase_of, uid_of, workload_of

COUNTS = ("start", "restart", "move", "stop", "pending")
READY_COUNTS = ("readyBefore", "readyLowest", "readyAfter")

Harm = tuple[str, str]
"""Its type, and the name of the object."""
#: These would show only at a later restart, in real containers, or to a client. tests/chaos/verdicts checks them.
UNOBSERVED = ("cannot-start", "data-hidden", "entrance-closed", "entrance-misled")


@dataclass(frozen=True)
class Outcome:
    """counts: by workload. is_refused: the command failed."""

    counts: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    harms: frozenset[Harm] = frozenset()
    is_refused: bool = False

    @staticmethod
    def of_plan(plan: Object) -> Outcome:
        counts = {each["name"]: {key: each[key] for key in COUNTS + READY_COUNTS} for each in plan["workloads"]}
        harms = (each for each in plan["harms"] if each["type"] not in UNOBSERVED)
        return Outcome(counts, frozenset((each["type"], each["name"]) for each in harms))


def differences(planned: Outcome, real: Outcome) -> list[str]:
    """A plan may leave out a workload whose counts are all 0."""
    if planned.is_refused != real.is_refused:
        return [f"only {'the plan' if planned.is_refused else 'Kubernetes'} refuses the change"]
    found = [f"not named: {kind} of {name}" for kind, name in sorted(real.harms - planned.harms)]
    found += [f"did not happen: {kind} of {name}" for kind, name in sorted(planned.harms - real.harms)]
    for name in sorted({*planned.counts, *real.counts}):
        ours, theirs = planned.counts.get(name, dict.fromkeys(COUNTS, 0)), real.counts.get(name, {})
        found += [
            f"{key} of {name}: planned {count}, happened {theirs.get(key, 0)}"
            for key, count in ours.items()
            if count != theirs.get(key, 0)
        ]
    return found


class Observer:
    """Create it while the cluster is at rest, and call `notice` after each change of an object."""

    def __init__(self, view: View, change: Change) -> None:
        self._view = view
        self._change = change
        self._lost = change.nodes if change.verb == "lose" else set()
        self._before = {kind: dict(objects) for kind, objects in view.objects.items()}
        self._ready_before = self._ready_pods()
        self._ready_lowest = self._ready_pods()
        self._served_before = self._served()
        self._always_served = self._served()

    def notice(self, kind: str) -> None:
        if kind == "Pod":
            self._ready_lowest &= self._ready_pods()
        elif kind == "EndpointSlice":
            self._always_served &= self._served()

    def outcome(self, refusals: Mapping[str, str]) -> Outcome:
        """refusals: for each workload whose next pod the server refuses, its message."""
        names = {workload_of(pod) for pod in (*self._before["Pod"].values(), *self._view.all("Pod"))} | {*refusals}
        counts = {name: self._counts(name) for name in names}
        harms = {(kind, name) for name in names for kind in self._workload_harms(name, counts[name], refusals)}
        harms |= {*self._storage_harms(), *self._service_harms(), *self._blocking_budgets()}
        return Outcome(counts, frozenset(harms))

    def _ready_pods(self) -> Counter[str]:
        return Counter(workload_of(pod) for pod in self._view.all("Pod") if is_ready(pod))

    def _served(self) -> set[str]:
        return {
            each["metadata"]["labels"]["kubernetes.io/service-name"]
            for each in self._view.all("EndpointSlice")
            if any(endpoint["conditions"]["ready"] for endpoint in each.get("endpoints") or ())
        }

    def _pods_before(self, workload: str) -> dict[str, Object]:
        pods = self._before["Pod"].values()
        return {uid_of(pod): pod for pod in pods if workload_of(pod) == workload and is_active(pod)}

    def _gone(self, workload: str) -> list[str]:
        """For each pod that went, the reason of its eviction, or ""."""
        uids = self._pods_before(workload).keys() - {uid_of(pod) for pod in self._view.pods(workload)}
        return [condition(self._view.last_states[uid], "DisruptionTarget").get("reason", "") for uid in uids]

    def _counts(self, workload: str) -> dict[str, int]:
        before, after, gone = self._pods_before(workload), self._view.pods(workload), self._gone(workload)
        running = {uid for uid, pod in before.items() if phase_of(pod) == "Running"}
        up = sum(is_ready(pod) and uid_of(pod) not in running for pod in after)
        replaced = min(len(gone), up)
        moved = min(replaced, sum(map(bool, gone)))
        return {
            "start": up - replaced,
            "restart": replaced - moved,
            "move": moved,
            "stop": len(gone) - replaced,
            "pending": sum(not is_ready(pod) and uid_of(pod) not in before for pod in after),
            "readyBefore": self._ready_before[workload],
            "readyLowest": self._ready_lowest[workload],
            "readyAfter": sum(map(is_ready, after)),
        }

    def _asked(self, name: str) -> int:
        """How many pods should be ready at the end. 0 for a Job, a bare pod, and what was deleted."""
        if scaled := self._view.get("Deployment", name) or self._view.get("StatefulSet", name):
            return int(scaled["spec"]["replicas"])
        if daemons := self._view.get("DaemonSet", name):
            return int(daemons["status"]["desiredNumberScheduled"])
        return 0

    def _workload_harms(self, name: str, counts: Mapping[str, int], refusals: Mapping[str, str]) -> set[str]:
        harms = set()
        if counts["pending"]:
            harms.add("pending")
        if name in refusals:
            harms.add("quota" if "exceeded quota" in refusals[name] else "admission")
        if "PreemptionByScheduler" in self._gone(name):
            harms.add("preemption")
        if name in self._before["Pod"] and any(self._gone(name)):
            harms.add("pod-lost")
        elif counts["readyBefore"] and not counts["readyLowest"] and name not in self._before["Job"]:
            harms.add("downtime" if self._asked(name) or self._view.pods(name) else "stopped")
        if counts["readyAfter"] < min(counts["readyBefore"], self._asked(name)) and not harms:
            harms.add("degraded")
        return harms

    def _storage_harms(self) -> Iterator[Harm]:
        for name, before in self._before["PersistentVolumeClaim"].items():
            claim = self._view.get("PersistentVolumeClaim", name)
            if phase_of(before) == "Bound" and (not claim or is_deleted(claim) or uid_of(claim) != uid_of(before)):
                yield "claim-deleted", name
        for name, before in self._before["PersistentVolume"].items():
            volume = self._view.get("PersistentVolume", name)
            if volume is None:
                yield "volume-deleted", name
            elif phase_of(before) == "Bound" and (phase_of(volume) == "Released" or self._is_cut_off(volume)):
                yield "stranded", name

    def _is_cut_off(self, volume: Object) -> bool:
        [rule] = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"]
        nodes = [node for node in self._view.all("Node") if node["metadata"]["labels"][rule["key"]] in rule["values"]]
        return {name_of(node) for node in nodes} <= self._change.nodes

    def _service_harms(self) -> Iterator[Harm]:
        for name in self._before["Service"]:
            if not self._view.get("Service", name):
                yield "address-lost", name
            elif name in self._served_before - self._always_served:
                yield "no-endpoints", name

    def _blocking_budgets(self) -> Iterator[Harm]:
        """A budget has the name of its workload."""
        for name in self._view.objects["PodDisruptionBudget"]:
            nodes = {pod["spec"].get("nodeName") for pod in self._view.pods(name)}
            if self._change.verb == "drain" and nodes & self._change.nodes:
                yield "budget", name


def placement(view: View) -> list[str]:
    """Where the pods are. Runs of a case can be compared only if they begin with the same."""
    named = view.objects["StatefulSet"]
    return sorted(
        f"{name_of(pod) if workload_of(pod) in named else workload_of(pod)} {phase_of(pod)} on "
        f"{pod['spec'].get('nodeName', 'no node')}"
        for pod in view.all("Pod")
    )
