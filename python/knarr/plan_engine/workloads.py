"""Finds what a change has done to the pods of each workload, and which effects are harmful. Pure functions."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from knarr.conventions.workload_kinds import BATCH_KINDS
from knarr.kits.text.wording import format_count
from knarr.plan_engine.course import Course, top_owner
from knarr.plan_engine.records import Key, Pod, Ref, State
from knarr.planning.dry_runs import is_quota_refusal
from knarr.planning.harm_types import Impact
from knarr.planning.report import Harm, Unknown, WorkloadChange

_PREEMPTED: Final = "PreemptionByScheduler"
#: Matches the pod's name in a refusal. The name is removed because it is random, and would differ from run to run.
_REFUSED_NAME: Final = re.compile(r'^(pods|Pod) "[^"]*" is (forbidden|invalid): ')


@dataclass(frozen=True, slots=True)
class Findings:
    """The problems that the controllers and `knarr why` report at the end of the change."""

    reasons: Mapping[Key, str] = field(default_factory=dict)  # Why a pod is Pending.
    refusals: Mapping[Ref, str] = field(default_factory=dict)  # Why a direct owner cannot create its pods.
    earlier_refusals: frozenset[Ref] = frozenset()  # The owners whose pods were already refused before the change.
    rolled_back: Mapping[Ref, str] = field(default_factory=dict)  # Why each workload's new pods were Pending, or "".


@dataclass(slots=True)
class _Pods:
    gone: int = 0
    evicted: int = 0
    preempted: int = 0
    up: int = 0
    restarted: int = 0
    held: int = 0  # The pods that are terminating on a node that does not respond.
    pending: list[Key] = field(default_factory=list)


def harm(kind: str, subject: Ref, message: str, impact: Impact = "lasting") -> Harm:
    return Harm(type=kind, **subject._asdict(), message=message, impact=impact)


def unknown(kind: str, subject: Ref, message: str) -> Unknown:
    return Unknown(type=kind, **subject._asdict(), message=message)


def without_pod_name(refusal: str) -> str:
    return _REFUSED_NAME.sub("", refusal)


def new_pending_pods(before: State, after: State) -> list[Key]:
    known = {pod.uid for pod in before.pods.values()}
    return sorted(
        key for key, pod in after.pods.items() if pod.is_live and pod.phase == "Pending" and pod.uid not in known
    )


def assess_workloads(course: Course, after: State, findings: Findings) -> tuple[list[WorkloadChange], list[Harm]]:
    ready_after = course.count_ready(after)
    pods = _count_pods(course, after)
    refusals = {top_owner(after, owner): (owner, message) for owner, message in sorted(findings.refusals.items())}
    less_ready = course.ready_before - course.ready_lowest
    changes, harms = [], []
    for ref in sorted({*pods, *refusals, *less_ready, *findings.rolled_back}):
        own = pods[ref]
        replaced = min(own.gone, own.up)
        moved = min(own.evicted, replaced)
        change = WorkloadChange(
            **ref._asdict(),
            ready_before=course.ready_before[ref],
            ready_lowest=course.ready_lowest[ref],
            ready_after=ready_after[ref],
            start=own.up - replaced,
            restart=replaced - moved + own.restarted,
            move=moved,
            stop=own.gone - replaced,
            pending=len(own.pending),
            reasons=tuple(sorted({findings.reasons[key] for key in own.pending if key in findings.reasons})),
        )
        found = list(_stuck_pod_harms(ref, change, own, findings))
        if ref in refusals and _is_new_refusal(course.before, after, refusals[ref][0], change, findings):
            message = without_pod_name(refusals[ref][1])
            found.append(
                harm("quota" if is_quota_refusal(message) else "admission", ref, f"its pods are refused: {message}")
            )
        found += _outages(ref, change, own, after, is_explained=bool(found))
        if found or own != _Pods() or ref in less_ready:
            changes.append(change)
        harms += found
    for ref, workload in after.workloads.items():
        if workload.has_failed and (earlier := course.before.workloads.get(ref)) and not earlier.has_failed:
            harms.append(harm("degraded", ref, "it fails, because its pods are stopped"))
    return changes, harms


def _count_pods(course: Course, after: State) -> defaultdict[Ref, _Pods]:
    before = course.before
    old = {pod.uid: pod for pod in before.pods.values()}
    new = {pod.uid: pod for pod in after.pods.values()}
    counts: defaultdict[Ref, _Pods] = defaultdict(_Pods)
    for uid, pod in old.items():
        now = new.get(uid)
        if pod.is_live and (now is None or now.is_terminating):
            own = counts[course.workloads[uid]]
            own.gone += 1
            own.evicted += uid in course.disruptions or _has_node_left(before, after, pod)
            own.preempted += course.disruptions.get(uid) == _PREEMPTED
            own.held += now is not None and after.node_state(now.node) == "Unknown"
    for uid, pod in new.items():
        has_started = uid not in old or old[uid].phase == "Pending"
        if has_started and (pod.is_ready or pod.phase == "Succeeded"):
            counts[course.workloads[uid]].up += 1
        elif uid in course.restarted and pod.is_live:
            counts[course.workloads[uid]].restarted += 1
    for key in new_pending_pods(before, after):
        counts[course.workloads[after.pods[key].uid]].pending.append(key)
    return counts


def _has_node_left(before: State, after: State, pod: Pod) -> bool:
    old, new = before.nodes.get(("", pod.node)), after.nodes.get(("", pod.node))
    return old is not None and (new is None or new.state != old.state or new.is_cordoned > old.is_cordoned)


def _is_new_refusal(before: State, after: State, owner: Ref, change: WorkloadChange, findings: Findings) -> bool:
    if owner not in findings.earlier_refusals or change.stop:
        return True
    old, new = before.workloads.get(owner), after.workloads.get(owner)
    return old is not None and new is not None and new.wanted > old.wanted


def _stuck_pod_harms(ref: Ref, change: WorkloadChange, pods: _Pods, findings: Findings) -> Iterator[Harm]:
    if change.pending:
        count = f"{format_count(change.pending, 'pod')} {'stays' if change.pending == 1 else 'stay'} Pending"
        yield harm("pending", ref, ": ".join([count, *change.reasons[:1]]))
    if pods.preempted:
        message = f"the scheduler evicts {pods.preempted:,} of its pods for ones of higher priority"
        yield harm("preemption", ref, message, "lasting" if change.stop else "brief")
    if ref in findings.rolled_back:
        reason = findings.rolled_back[ref]
        yield harm("rollback", ref, "its rollout fails, and is rolled back" + (f": {reason}" if reason else ""))


def _outages(ref: Ref, change: WorkloadChange, pods: _Pods, after: State, *, is_explained: bool) -> Iterator[Harm]:
    if ref.kind == "Pod" and pods.evicted and change.stop:
        yield harm("pod-lost", ref, "it is stopped, and no controller replaces it")
        return
    if ref.kind in (*BATCH_KINDS, "Node") or not change.ready_before:  # "Node" is the owner kind of static pods.
        return
    workload = after.workloads.get(ref)
    # A stop counts as deliberate only if no pod was evicted. Wanting zero pods is no proof, because a DaemonSet also
    # wants zero pods when its nodes are lost.
    is_unwanted = not workload.wanted and not pods.evicted and bool(pods.gone) if workload else not pods.evicted
    is_held = ref.kind == "StatefulSet" and pods.held > 0
    held = "; a pod on a lost node is not replaced until the Node is deleted" if is_held else ""
    if not change.ready_after and is_unwanted and not change.pending and pods.gone:
        yield harm("stopped", ref, "it is deleted" if ref.kind == "Pod" else "all of its pods stop")
    elif not change.ready_lowest:
        period = "until its pods are evicted (by default after five minutes)" if pods.held else "for a moment"
        when = period if change.ready_after else "afterwards"
        wanted = min(change.ready_before, workload.wanted) if workload else change.ready_before
        is_brief = change.ready_after >= max(wanted, 1) and not pods.held
        yield harm("downtime", ref, f"it has no ready pod {when}{held}", "brief" if is_brief else "lasting")
    elif workload and change.ready_after < min(change.ready_before, workload.wanted) and not is_explained:
        yield harm(
            "degraded", ref, f"only {change.ready_after:,} of {workload.wanted:,} pods are ready afterwards{held}"
        )
