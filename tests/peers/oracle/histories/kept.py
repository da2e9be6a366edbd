"""The differences from Kubernetes that knarr keeps on purpose, each with its reason. Any other one is a failure.

docs/reference/differences.md has those that matter to users.
"""

import re
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from tests.peers.oracle.histories.history import History
from tests.peers.oracle.histories.state import SELECTED_NODE, State, differences

PROGRESSING = "Deployment web status conditions Progressing"


class Kept(NamedTuple):
    """paths: shell patterns, separated by `|`. when(Kubernetes' history, knarr's last state): limits it further."""

    reason: str
    paths: str
    when: Callable[[History, State], bool]

    def covers(self, path: str) -> bool:
        return any(fnmatchcase(path, pattern) for pattern in self.paths.split("|"))


def _setting(history: History, key: str) -> Any:
    """The last value that a step gave to a field of the workload's spec."""
    specs = (action[3]["spec"] for step in history.steps for action in step if action[2] == "web")
    return [None, *(spec[key] for spec in specs if key in spec)][-1]


def _counts_nodes_rightly(state: State) -> bool:
    nodes = [path for path in state if re.fullmatch(r"Node \S+", path) and f"{path} unselected" not in state]
    eligible = [
        node for node in nodes if not re.search("repair|not-ready|unreachable", state.get(f"{node} taints", ""))
    ]
    return len(eligible) == state.get("DaemonSet web status desiredNumberScheduled", 0)


def _budget_is_current(state: State) -> bool:
    replicas = state.get("Deployment web spec replicas") or state.get("StatefulSet web spec replicas")
    return state.get("PodDisruptionBudget budget status expectedPods") == replicas


def _follows_scale_first(history: History, knarr: State) -> bool:
    budget = [
        action[3]["spec"]
        for step in history.steps
        for action in step
        if action[:2] == ["create", "PodDisruptionBudget"]
    ][-1]
    counts_replicas = not isinstance(budget.get("minAvailable"), int)
    return counts_replicas and _budget_is_current(knarr) and not _budget_is_current(history.states[-1])


def _counts_quota_exactly(history: History, knarr: State) -> bool:
    """Kubernetes shows too few pods, or has therefore admitted one too many."""

    def pods(state: State) -> int:
        return sum(count for path, count in state.items() if re.match(r"Pod .*\b(Pending|Running)\b", path))

    kubernetes, used = history.states[-1], "ResourceQuota quota status used pods"
    if used not in kubernetes or pods(knarr) != int(knarr.get(used, -1)):
        return False
    is_exceeded = pods(kubernetes) > pods(knarr) >= int(kubernetes["ResourceQuota quota status hard pods"])
    return is_exceeded or (pods(kubernetes) == pods(knarr) > int(kubernetes[used]))


def _keeps_more_available(history: History, knarr: State) -> bool:
    available, kubernetes = "Deployment web status availableReplicas", history.states[-1]
    is_scaled = history.states[-2].get("Deployment web spec replicas") != knarr.get("Deployment web spec replicas")
    is_short = kubernetes.get("Deployment web status conditions Available", "").startswith("False")
    return is_scaled and is_short and knarr.get(available, 0) > kubernetes.get(available, 0)


def _only_frees_claims(history: History, knarr: State) -> bool:
    return all(ours is None for _, ours in differences(history.states[-1], knarr).values())


def _prefers_reserved_volume(history: History, knarr: State) -> bool:
    pairs = [pair for path, pair in differences(history.states[-1], knarr).items() if path.endswith(" claim")]
    return any((theirs.replace("current", "by name"), theirs) in pairs for theirs, ours in pairs if theirs and not ours)


def _passes_over_unfit_reservation(history: History, knarr: State) -> bool:
    """Kubernetes' scheduler has given a claim a volume that names it, but lacks one of its access modes."""
    created = {
        action[2].removeprefix("NS-"): action[3] for step in history.steps for action in step if action[0] == "create"
    }

    def is_unfit(volume: str, claim: str) -> bool:
        offered, wanted = (set(created[name.removeprefix("NS-")]["spec"]["accessModes"]) for name in (volume, claim))
        return not wanted <= offered

    return all(
        theirs and ours == theirs.replace("current", "by name") and is_unfit(path.split()[1], theirs.split()[0])
        for path, (theirs, ours) in differences(history.states[-1], knarr).items()
    )


def _bound_reserved_volume_first(history: History, knarr: State) -> bool:
    """Kubernetes has selected a node for a claim, which then got the volume that was created for it."""
    volumes = (action[3] for step in history.steps for action in step if action[:2] == ["create", "PersistentVolume"])
    reserved = {each["spec"]["claimRef"]["name"] for each in volumes if "claimRef" in each["spec"]}
    selected = {path.split()[1]: ours for path, (_, ours) in differences(history.states[-1], knarr).items()}
    return all(
        ours is None and claim in reserved and knarr.get(f"PersistentVolumeClaim {claim} status phase") == "Bound"
        for claim, ours in selected.items()
    )


def _keeps_scaled_set(history: History, knarr: State) -> bool:
    """Kubernetes has deleted the one ReplicaSet that knarr scaled up."""
    scaled = [path.split()[1] for path in knarr if fnmatchcase(path, "ReplicaSet * spec replicas")]
    is_deleted = len(scaled) == 1 and f"ReplicaSet {scaled[0]}" in history.states[-2].keys() - history.states[-1].keys()
    return is_deleted and bool(_setting(history, "paused"))


def _recreates_with_other_timing(history: History, knarr: State) -> bool:
    """All old pods are terminating, and only one side still has the condition of the last rollout. Both controllers
    change it only if they see that some old pods have stopped while others still run."""
    conditions = {state.get(PROGRESSING, "").partition(":")[0] for state in (history.states[-1], knarr)}
    return (
        (_setting(history, "strategy") or {}).get("type") == "Recreate"
        and not knarr.get("Deployment web status replicas")
        and bool(knarr.get("Deployment web status terminatingReplicas"))
        and conditions == {"under way", "True NewReplicaSetAvailable"}
    )


# The sequence goes on.
PASSING = (
    Kept(
        "While Recreate waits for old pods to end, timing decides whether Progressing has changed yet.",
        PROGRESSING,
        _recreates_with_other_timing,
    ),
    Kept(
        "A DaemonSet's status follows a node's taints and labels at once. Kubernetes waits until a pod has to change.",
        "DaemonSet web status *Scheduled|DaemonSet web status number*",
        lambda history, knarr: _counts_nodes_rightly(knarr) and not _counts_nodes_rightly(history.states[-1]),
    ),
    Kept(
        "A budget may follow a scaling before any pod has changed. Kubernetes waits for that.",
        "PodDisruptionBudget budget status *",
        _follows_scale_first,
    ),
)

# Later steps would meet other objects, so the sequence ends here.
FINAL = (
    Kept(
        "A quota's usage is exact. Kubernetes can miss a pod that is created while it counts, and then admit more.",
        "ResourceQuota *|Deployment *|ReplicaSet *|StatefulSet *|Job *|Pod *|PodDisruptionBudget *",
        _counts_quota_exactly,
    ),
    Kept(
        "Scaling during a rollout keeps the minimum of available pods. Kubernetes may give their places to others.",
        "Deployment *|ReplicaSet *|Pod *|PodDisruptionBudget *|ResourceQuota *",
        _keeps_more_available,
    ),
    Kept(
        "A paused Deployment keeps the old ReplicaSet that it scales up. Kubernetes may delete it as history.",
        "Deployment *|ReplicaSet *|Pod *|ResourceQuota *",
        _keeps_scaled_set,
    ),
    Kept(
        "With Retain, all claims of a StatefulSet lose their owners at once. Kubernetes frees those of healthy pods.",
        "PersistentVolumeClaim data-* owners",
        _only_frees_claims,
    ),
    Kept(
        "A claim takes the volume that is reserved for it. Kubernetes prefers a free one with fewer access modes.",
        "PersistentVolume*|Pod *",
        _prefers_reserved_volume,
    ),
    Kept(
        "A volume that names a claim must have its access modes. Kubernetes' scheduler does not check them.",
        "PersistentVolume * claim",
        _passes_over_unfit_reservation,
    ),
    Kept(
        "A claim with a reserved volume gets no selected node. Kubernetes' scheduler may select one first.",
        f"PersistentVolumeClaim * annotations {SELECTED_NODE}",
        _bound_reserved_volume_first,
    ),
)


def unexplained(history: History, knarr: State) -> dict[str, tuple[Any, Any]]:
    """Kubernetes' and knarr's values after the last step, by path."""
    return {
        path: values
        for path, values in differences(history.states[-1], knarr).items()
        if not any(each.covers(path) and each.when(history, knarr) for each in PASSING)
    }


def final_reason(history: History, knarr: State) -> str | None:
    paths = unexplained(history, knarr)
    return next((each.reason for each in FINAL if all(map(each.covers, paths)) and each.when(history, knarr)), None)
