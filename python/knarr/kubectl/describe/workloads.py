"""Describes Deployment, ReplicaSet, StatefulSet, DaemonSet, Job, CronJob, ReplicationController."""

from __future__ import annotations

from typing import Any

from knarr.client.errors import ApiError
from knarr.kubectl.describe.pods import describe_pod_template, phase_counts, write_controlled_by
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header, write_labels, write_names
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import (
    duration,
    format_bool,
    format_labels,
    format_local_time,
    join_values,
    label_lines,
    parse_timestamp,
)
from knarr.kubectl.describe.volumes import storage_class
from knarr.kubectl.session import Object
from knarr.values import selector_text

_HASH = "pod-template-hash"
_INDEXES_WIDTH = 50


def _describe_conditions(subject: Subject, text: Text) -> None:
    found = subject.status.get("conditions")
    if found:
        rows = ((f"{each['type']} ", each["status"], each.get("reason", "")) for each in found)
        text.section("Conditions").table(("Type", "Status", "Reason"), rows)


@describes("", "ReplicationController")
def describe_replication_controller(subject: Subject, text: Text) -> None:
    spec, chosen = subject.spec, subject.spec.get("selector") or {}
    write_names(subject, text)
    text.field("Selector", format_labels(chosen))
    write_labels(subject, text)
    text.field("Replicas", f"{subject.status.get('replicas', 0)} current / {spec.get('replicas', 0)} desired")
    text.field("Pods Status", phase_counts(subject, ",".join(label_lines(chosen))))
    describe_pod_template(text, spec["template"])
    _describe_conditions(subject, text)


@describes("apps", "ReplicaSet")
def describe_replica_set(subject: Subject, text: Text) -> None:
    spec, chosen = subject.spec, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("Selector", chosen or "<none>")
    write_labels(subject, text)
    write_controlled_by(text, subject.meta)
    text.field("Replicas", f"{subject.status.get('replicas', 0)} current / {spec.get('replicas', 0)} desired")
    try:
        text.field("Pods Status", phase_counts(subject, chosen))
    except ApiError as error:
        text.field("Pods Status", f"error in fetching pods: {error.message}")
    describe_pod_template(text, spec["template"])
    _describe_conditions(subject, text)


@describes("apps", "Deployment")
def describe_deployment(subject: Subject, text: Text) -> None:
    spec, status = subject.spec, subject.status
    write_names(subject, text)
    text.field("CreationTimestamp", format_local_time(subject.meta["creationTimestamp"]))
    write_labels(subject, text)
    text.field("Selector", selector_text(spec["selector"]))
    numbers = [f"{spec.get('replicas', 0)} desired", f"{status.get('updatedReplicas', 0)} updated"]
    numbers += [f"{status.get('replicas', 0)} total", f"{status.get('availableReplicas', 0)} available"]
    text.field("Replicas", " | ".join([*numbers, f"{status.get('unavailableReplicas', 0)} unavailable"]))
    strategy = spec.get("strategy") or {}
    text.field("StrategyType", strategy.get("type", ""))
    text.field("MinReadySeconds", spec.get("minReadySeconds", 0))
    if strategy.get("rollingUpdate"):
        rolling = strategy["rollingUpdate"]
        limits = f"{rolling.get('maxUnavailable')} max unavailable, {rolling.get('maxSurge')} max surge"
        text.field("RollingUpdateStrategy", limits)
    describe_pod_template(text, spec["template"])
    _describe_conditions(subject, text)
    new, old = _replica_sets(subject)
    if new or old:
        text.field("OldReplicaSets", _format_replica_sets(old))
        text.field("NewReplicaSet", _format_replica_sets(new))


def _replica_sets(subject: Subject) -> tuple[list[Object], list[Object]]:
    """The ReplicaSet with the current pod template, if any, and the old ones, oldest first."""
    try:
        found = subject.search("replicasets", "/apis/apps/v1", labelSelector=selector_text(subject.spec["selector"]))
    except ApiError:
        return [], []
    own = [each for each in found if subject.controls(each)]
    own.sort(key=lambda each: (each["metadata"]["creationTimestamp"], each["metadata"]["name"]))
    wanted = _without_hash(subject.spec["template"])
    new = [each for each in own if _without_hash(each["spec"]["template"]) == wanted][:1]
    return new, [each for each in own if each not in new]


def _without_hash(pod: Object) -> Object:
    meta = pod.get("metadata") or {}
    labels = {key: value for key, value in (meta.get("labels") or {}).items() if key != _HASH}
    return pod | {"metadata": meta | {"labels": labels}}


def _format_replica_sets(sets: list[Object]) -> str:
    counted = []
    for each in sets:
        current, desired = ((each.get(part) or {}).get("replicas", 0) for part in ("status", "spec"))
        counted.append(f"{each['metadata']['name']} ({current}/{desired} replicas created)")
    return ", ".join(counted) or "<none>"


@describes("apps", "StatefulSet")
def describe_stateful_set(subject: Subject, text: Text) -> None:
    spec, chosen = subject.spec, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("CreationTimestamp", format_local_time(subject.meta["creationTimestamp"]))
    text.field("Selector", chosen)
    write_labels(subject, text)
    text.field("Replicas", f"{spec.get('replicas', 0)} desired | {subject.status.get('replicas', 0)} total")
    strategy = spec.get("updateStrategy") or {}
    text.field("Update Strategy", strategy.get("type", ""))
    rolling = strategy.get("rollingUpdate") or {}
    if "partition" in rolling:
        text.inside().field("Partition", rolling["partition"])
        if "maxUnavailable" in rolling:
            text.inside().field("MaxUnavailable", rolling["maxUnavailable"])
    text.field("Pods Status", phase_counts(subject, chosen))
    describe_pod_template(text, spec["template"])
    _describe_claim_templates(text, spec.get("volumeClaimTemplates") or [])


def _describe_claim_templates(text: Text, templates: list[Object]) -> None:
    if not templates:
        text.field("Volume Claims")
        return
    inside = text.section("Volume Claims")
    for claim in templates:
        meta, spec = claim["metadata"], claim["spec"]
        wanted = (spec.get("resources") or {}).get("requests") or {}
        inside.field("Name", meta["name"])
        inside.field("StorageClass", storage_class(claim))
        inside.field("Labels", *label_lines(meta.get("labels")))
        inside.field("Annotations", *label_lines(meta.get("annotations")))
        inside.field("Capacity", wanted.get("storage", "<default>"))
        inside.field("Access Modes", spec.get("accessModes") or [])


@describes("apps", "DaemonSet")
def describe_daemon_set(subject: Subject, text: Text) -> None:
    spec, status, chosen = subject.spec, subject.status, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("Selector", chosen)
    text.field("Node-Selector", format_labels(spec["template"]["spec"].get("nodeSelector")))
    write_labels(subject, text)
    text.row(f"Desired Number of Nodes Scheduled: {status.get('desiredNumberScheduled', 0)}")
    text.row(f"Current Number of Nodes Scheduled: {status.get('currentNumberScheduled', 0)}")
    text.row(f"Number of Nodes Scheduled with Up-to-date Pods: {status.get('updatedNumberScheduled', 0)}")
    text.row(f"Number of Nodes Scheduled with Available Pods: {status.get('numberAvailable', 0)}")
    text.row(f"Number of Nodes Misscheduled: {status.get('numberMisscheduled', 0)}")
    text.field("Pods Status", phase_counts(subject, chosen))
    describe_pod_template(text, spec["template"])


@describes("batch", "Job")
def describe_job(subject: Subject, text: Text) -> None:
    spec, status = subject.spec, subject.status
    write_names(subject, text)
    text.field("Selector", selector_text(spec.get("selector")))
    write_labels(subject, text)
    write_controlled_by(text, subject.meta)
    _write_optional_fields(text, spec, {"Parallelism": "parallelism"})
    text.field("Completions", spec.get("completions", "<unset>"))
    more = {"Completion Mode": "completionMode", "Suspend": "suspend", "Backoff Limit": "backoffLimit"}
    _write_optional_fields(text, spec, more | {"TTL Seconds After Finished": "ttlSecondsAfterFinished"})
    start, end = status.get("startTime"), status.get("completionTime")
    if start:
        text.field("Start Time", format_local_time(start))
    if end:
        text.field("Completed At", format_local_time(end))
    if start and end:
        text.field("Duration", duration((parse_timestamp(end) - parse_timestamp(start)).total_seconds()))
    if "activeDeadlineSeconds" in spec:
        text.field("Active Deadline Seconds", f"{spec['activeDeadlineSeconds']}s")
    ready = f" ({status['ready']} Ready)" if "ready" in status else ""
    ended = f"{status.get('succeeded', 0)} Succeeded / {status.get('failed', 0)} Failed"
    text.field("Pods Statuses", f"{status.get('active', 0)} Active{ready} / {ended}")
    if spec.get("completionMode") == "Indexed":
        text.field("Completed Indexes", _truncate_indexes(status.get("completedIndexes", "")))
    describe_pod_template(text, spec["template"])


def _write_optional_fields(text: Text, spec: Object, fields: dict[str, str]) -> None:
    """Write those of the fields that are set."""
    for title, field in fields.items():
        if field in spec:
            text.field(title, spec[field])


def _truncate_indexes(found: str) -> str:
    """Truncate a long list of indexes after a comma: `1,3-5,7,...`."""
    cut = found.find(",", _INDEXES_WIDTH)
    return f"{found[: cut + 1]}..." if cut >= 0 else found or "<none>"


@describes("batch", "CronJob")
def describe_cron_job(subject: Subject, text: Text) -> None:
    spec, status = subject.spec, subject.status
    write_header(subject, text)
    text.field("Schedule", spec["schedule"])
    text.field("Concurrency Policy", spec.get("concurrencyPolicy", ""))
    text.field("Suspend", format_bool(spec.get("suspend")))
    text.field("Successful Job History Limit", spec.get("successfulJobsHistoryLimit", "<unset>"))
    text.field("Failed Job History Limit", spec.get("failedJobsHistoryLimit", "<unset>"))
    text.field("Starting Deadline Seconds", _format_seconds(spec.get("startingDeadlineSeconds")))
    made = spec["jobTemplate"]["spec"]
    text.field("Selector", selector_text(made["selector"]) if made.get("selector") else "<unset>")
    text.field("Parallelism", made.get("parallelism", "<unset>"))
    text.field("Completions", made.get("completions", "<unset>"))
    if "activeDeadlineSeconds" in made:
        text.field("Active Deadline Seconds", _format_seconds(made["activeDeadlineSeconds"]))
    describe_pod_template(text, made["template"])
    last = status.get("lastScheduleTime")
    text.field("Last Schedule Time", format_local_time(last) if last else "<unset>")
    text.field("Active Jobs", join_values([each["name"] for each in status.get("active") or []]) or "<none>")


def _format_seconds(value: Any) -> str:
    return "<unset>" if value is None else f"{value}s"
