"""Deployments, ReplicaSets, StatefulSets and DaemonSets: their pods, the pods that they lack, and their rollouts."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import REPLICA_SETS
from knarr.client.rollouts import REVISION
from knarr.codec import json_loads
from knarr.conventions.faults import ref_of
from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.diagnosis.environment_causes import environment_causes
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, has_error, only_warnings
from knarr.diagnosis.object_refs import uid_or_name
from knarr.diagnosis.pod_index import RECENT_SECONDS, Pod
from knarr.diagnosis.pod_troubles import trouble_causes
from knarr.diagnosis.ports import unreachable_pod_causes
from knarr.diagnosis.rejections import creation_causes
from knarr.diagnosis.restarts import NOT_YET, next_start_causes, obstacles_of
from knarr.diagnosis.rollbacks import annotation_causes, failed_restart_causes, rollback_causes
from knarr.diagnosis.service_names import pod_name_causes
from knarr.diagnosis.stale import stale_causes
from knarr.kits.objects import (
    annotations_of,
    at,
    condition,
    controller_uid,
    is_outdated,
    name_of,
    namespace_of,
    reason_and_message,
    title,
)
from knarr.kits.text.wording import command, format_count, format_fraction
from knarr.values import selector_text

_FAILURES_MIN: Final = 3  # the fewest failures of new pods that count as a series


async def pods_of(inquiry: Inquiry, item: Object, owners: set[str] | None) -> list[Pod] | None:
    """The pods that a workload selects. owners: if given, a pod's controller must have one of these uids."""
    selector = at(item, "spec", "selector") or {}
    if item["kind"] == "ReplicationController":
        selector = {"matchLabels": selector}
    pods = await inquiry.reader.pods(namespace_of(item), selector, owners)
    inquiry.covered.add(uid_or_name(item))
    return pods


async def check_deployment(inquiry: Inquiry, item: Object) -> Verdict:
    spec, status, labels = item["spec"], item.get("status") or {}, selector_text(item["spec"]["selector"])
    sets = await inquiry.reader.grouped(REPLICA_SETS, namespace_of(item), controller_uid, uid_or_name(item), labels)
    pods = await pods_of(inquiry, item, None if sets is None else set(map(uid_or_name, sets)))
    causes = await _pod_causes(inquiry, item, pods)
    for each in [item] if sets is None else sets:
        if condition(each, "ReplicaFailure", "True"):
            causes += await creation_causes(inquiry, each)
    desired, updated, available = spec["replicas"], status.get("updatedReplicas", 0), status.get("availableReplicas", 0)
    old = status.get("replicas", 0) - updated
    summary = _format_replicas(available, desired, "available")
    if old > 0:
        summary += f"; the rollout is not finished: {format_count(old, 'replica')} of an earlier revision left"
    is_done = available >= desired and updated >= desired and not old
    stalled, target = condition(item, "Progressing", "False"), (name_of(item), namespace_of(item))
    if spec.get("paused"):
        text = f"the rollout of {title(item)} is paused"
        hint = command("knarr rollout resume deployment/{} -n {}", *target)
        causes.append(inquiry.cause("warning", "Paused", text, ref_of(item), hint=hint))
        is_done = available >= desired
    elif stalled and not is_done and (old > 0 or not has_error(causes)):
        text = f"the rollout of {title(item)} is stuck"
        hint = await _go_back_hint(inquiry, item, sets or [], pods or []) if old > 0 else ""
        causes.append(
            inquiry.cause("error", "RolloutStuck", text, ref_of(item), reason_and_message(stalled), hint=hint)
        )
    if has_error(causes):
        causes += failed_restart_causes(inquiry, item, sets or ())
    causes += rollback_causes(inquiry, item, sets or ())
    return _workload_verdict(inquiry, item, summary, causes, is_done)


async def _go_back_hint(inquiry: Inquiry, item: Object, sets: list[Object], pods: list[Pod]) -> str:
    """The hint for a rollback.

    The hint names the newest earlier revision that has a ready pod, because the previous revision may have failed too.
    """
    revisions = {uid_or_name(each): annotations_of(each).get(REVISION, "") for each in sets}
    earlier = sorted((int(each) for each in revisions.values() if each.isdecimal()), reverse=True)[1:]
    working = (pod for pod in pods if pod.ready and not pod.deleted)
    by_revision = {revisions.get(pod.owner): pod for pod in working}
    undo = command("knarr rollout undo deployment/{} -n {}", name_of(item), namespace_of(item))
    for number in earlier:
        if pod := by_revision.get(str(number)):
            if (await obstacles_of(inquiry, pod)).prevent_start:
                return "fix the new revision; new pods of the earlier one could not start either"
            if number != earlier[0]:
                undo += f" --to-revision={number}"
            break
    return f"fix the new revision, or go back: {undo}"


async def check_replica_set(inquiry: Inquiry, item: Object) -> Verdict:
    """Check a ReplicaSet or a ReplicationController."""
    causes = await _pod_causes(inquiry, item, await pods_of(inquiry, item, {uid_or_name(item)}))
    if condition(item, "ReplicaFailure", "True"):
        causes += await creation_causes(inquiry, item)
    desired, available = item["spec"]["replicas"], at(item, "status", "availableReplicas") or 0
    summary = _format_replicas(available, desired, "available")
    return _workload_verdict(inquiry, item, summary, causes, available >= desired)


async def check_stateful_set(inquiry: Inquiry, item: Object) -> Verdict:
    spec, status = item["spec"], item.get("status") or {}
    pods = await pods_of(inquiry, item, {uid_or_name(item)})
    causes = await _pod_causes(inquiry, item, pods) + await pod_name_causes(inquiry, item)
    desired, ready = spec["replicas"], status.get("readyReplicas", 0)
    if status.get("replicas", 0) < desired:
        causes += await creation_causes(inquiry, item)
    is_rolling = at(spec, "updateStrategy", "type") == "RollingUpdate"
    partition = at(spec, "updateStrategy", "rollingUpdate", "partition") or 0
    if is_rolling and not partition and spec.get("podManagementPolicy") == "OrderedReady" and has_error(causes):
        stale = (
            each for each in pods or () if each.labels.get("controller-revision-hash") != status.get("updateRevision")
        )
        if pod := next((each for each in stale if not each.ready and not each.deleted), None):
            text = f"{title(item)} does not update pod {pod.name} while that is not ready"
            evidence = "the pod has an earlier template"
            hint = command("knarr delete pod {} -n {}", pod.name, pod.namespace)
            if (await obstacles_of(inquiry, pod)).deleted_claims:
                hint = f"{NOT_YET}: one of its claims is being deleted, and goes with the pod"
            causes.append(inquiry.cause("error", "RolloutStuck", text, ref_of(item), evidence, hint=hint))
    is_updated = not is_rolling or status.get("updatedReplicas", 0) >= desired - partition
    summary = _format_replicas(ready, desired, "ready")
    return _workload_verdict(inquiry, item, summary, causes, ready >= desired and is_updated)


async def check_daemon_set(inquiry: Inquiry, item: Object) -> Verdict:
    status = item.get("status") or {}
    causes = await _pod_causes(inquiry, item, await pods_of(inquiry, item, {uid_or_name(item)}))
    desired, available = status.get("desiredNumberScheduled", 0), status.get("numberAvailable", 0)
    if status.get("currentNumberScheduled", 0) < desired or not status.get("observedGeneration"):
        causes += await creation_causes(inquiry, item)
    if not desired and status.get("observedGeneration") and not is_outdated(item):
        text, hint = f"no node is eligible for {title(item)}", "check its nodeSelector, node affinity and tolerations"
        return Verdict(
            "it runs on no node", [*causes, inquiry.cause("warning", "NoEligibleNode", text, ref_of(item), hint=hint)]
        )
    is_rolling = at(item, "spec", "updateStrategy", "type") == "RollingUpdate"
    is_updated = not is_rolling or status.get("updatedNumberScheduled", 0) >= desired
    summary = format_fraction(available, desired, "pod", "available")
    return _workload_verdict(inquiry, item, summary, causes, available >= desired and is_updated)


def _format_replicas(count: int, desired: int, state: str) -> str:
    return format_fraction(min(count, desired), desired, "replica", state) if desired else "it is scaled to 0"


async def _pod_causes(inquiry: Inquiry, item: Object, pods: list[Pod] | None) -> list[Cause]:
    """Collect the causes of a workload's pods."""
    causes = await inquiry.causes_of_pods(pod for pod in pods or () if not pod.ended or pod.deleted)
    # Skip this check during a rollout, because objects that only the old template needs may be deleted on purpose.
    if not _is_replacing_pods(item):
        causes += await next_start_causes(inquiry, pods or ())
    causes += await trouble_causes(inquiry, pods or ())
    causes += await stale_causes(inquiry, pods or ())
    causes += await environment_causes(inquiry, pods or ())
    # If the whole namespace is examined, the checks of the Services find these causes.
    if not inquiry.reader.covers(namespace_of(item)):
        causes += await unreachable_pod_causes(inquiry, pods or [])
    return causes + _failed_pod_causes(inquiry, item, pods or [])


def _failed_pod_causes(inquiry: Inquiry, item: Object, pods: list[Pod]) -> list[Cause]:
    """The causes for a workload's failed pods.

    A failed pod is only a warning, because it gets replaced. If the replacements keep failing too, that is an error.
    """
    failed = [json_loads(pod.encoded) for pod in pods if pod.phase == "Failed" and not pod.deleted]
    if not failed:
        return []
    ages = [inquiry.seconds_since(each["metadata"].get("creationTimestamp")) for each in failed]
    last = failed[ages.index(min(ages))]
    evidence = f"pod {name_of(last)}: {reason_and_message(last['status']) or 'Failed'}"
    hint = command("knarr why pod/{} -n {}", name_of(last), namespace_of(item))
    short_lived = sum(age < RECENT_SECONDS for age in ages)
    if short_lived >= _FAILURES_MIN and short_lived > sum(not pod.ended for pod in pods):
        text = f"the pods of {title(item)} fail again and again"
        return [inquiry.cause("error", "PodsKeepFailing", text, ref_of(item), evidence, hint=hint)]
    text = f"{title(item)} has {format_count(len(failed), 'failed pod')}"
    hint += "; failed pods stay until you delete them"
    return [inquiry.cause("warning", "FailedPods", text, ref_of(item), evidence, hint=hint)]


def _is_replacing_pods(item: Object) -> bool:
    """Whether a rollout is under way that will replace all pods of earlier templates."""
    spec, status = item["spec"], item.get("status") or {}
    is_held = at(spec, "updateStrategy", "type") == "OnDelete" or at(
        spec, "updateStrategy", "rollingUpdate", "partition"
    )
    if item["kind"] not in ROLLOUT_KINDS or is_held or spec.get("paused") or condition(item, "Progressing", "False"):
        return False
    updated = status.get("updatedReplicas", status.get("updatedNumberScheduled", 0))
    return is_outdated(item) or updated < status.get("replicas", status.get("currentNumberScheduled", 0))


def _workload_verdict(inquiry: Inquiry, item: Object, summary: str, causes: list[Cause], is_done: bool) -> Verdict:
    """Build the verdict. Adds a generic cause if nothing explains why the workload is not in its desired state."""
    where = ref_of(item)
    causes += annotation_causes(inquiry, item)
    if not only_warnings(causes):
        return Verdict(summary, causes)
    if not at(item, "status", "observedGeneration"):
        severity = inquiry.severity(item["metadata"]["creationTimestamp"], REACTION_SECONDS)
        hint = "" if severity == "progressing" else "check that the controllers run"
        text = f"no controller has processed {title(item)}"
        causes.append(inquiry.cause(severity, "NotObserved", text, where, hint=hint))
    elif is_outdated(item):
        text, hint = f"the last change of {title(item)} is not processed yet", "if this lasts, check the controllers"
        causes.append(inquiry.cause("progressing", "NotObserved", text, where, hint=hint))
    elif not is_done and inquiry.reader.unchecked:
        text = f"{title(item)} is not in its desired state"
        causes.append(inquiry.cause("unknown", "Incomplete", text, where, summary))
    elif not is_done:
        wait = at(item, "spec", "minReadySeconds")
        evidence = f"a pod counts as available when it has been ready for {wait}s" if wait else "no pod shows a fault"
        text, hint = f"{title(item)} is not in its desired state yet", "if this lasts, check the controllers"
        causes.append(inquiry.cause("progressing", "Incomplete", text, where, summary, evidence, hint=hint))
    return Verdict(summary, causes)
