"""Describes Deployment, ReplicaSet, StatefulSet, DaemonSet, Job, CronJob, ReplicationController."""

from typing import Any

from knarr.client.errors import ApiError
from knarr.client.rollouts import without_template_hash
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

_INDEXES_WIDTH = 50


def _describe_conditions(subject: Subject, text: Text) -> None:
    found = subject.status.get("conditions")
    if found:
        rows = ((f"{each['type']} ", each["status"], each.get("reason", "")) for each in found)
        text.section("Conditions").table(("Type", "Status", "Reason"), rows)


@describes("", "ReplicationController")
def describe_replication_controller(subject: Subject, text: Text) -> None:
    spec, pod_selector = subject.spec, subject.spec.get("selector") or {}
    write_names(subject, text)
    text.field("Selector", format_labels(pod_selector))
    write_labels(subject, text)
    text.field("Replicas", f"{subject.status.get('replicas', 0)} current / {spec.get('replicas', 0)} desired")
    text.field("Pods Status", phase_counts(subject, ",".join(label_lines(pod_selector))))
    describe_pod_template(text, spec["template"])
    _describe_conditions(subject, text)


@describes("apps", "ReplicaSet")
def describe_replica_set(subject: Subject, text: Text) -> None:
    spec, pod_selector = subject.spec, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("Selector", pod_selector or "<none>")
    write_labels(subject, text)
    write_controlled_by(text, subject.meta)
    text.field("Replicas", f"{subject.status.get('replicas', 0)} current / {spec.get('replicas', 0)} desired")
    try:
        text.field("Pods Status", phase_counts(subject, pod_selector))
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
    new, old = _new_and_old_replica_sets(subject)
    if new or old:
        text.field("OldReplicaSets", _format_replica_sets(old))
        text.field("NewReplicaSet", _format_replica_sets(new))


def _new_and_old_replica_sets(subject: Subject) -> tuple[list[Object], list[Object]]:
    """Return two lists: the ReplicaSet with the current pod template (if any), and the others, oldest first."""
    try:
        found = subject.search("replicasets", "/apis/apps/v1", labelSelector=selector_text(subject.spec["selector"]))
    except ApiError:
        return [], []
    own = [each for each in found if subject.controls(each)]
    own.sort(key=lambda each: (each["metadata"]["creationTimestamp"], each["metadata"]["name"]))
    wanted = without_template_hash(subject.spec["template"])
    new = [each for each in own if without_template_hash(each["spec"]["template"]) == wanted][:1]
    return new, [each for each in own if each not in new]


def _format_replica_sets(sets: list[Object]) -> str:
    counted = []
    for each in sets:
        current, desired = ((each.get(part) or {}).get("replicas", 0) for part in ("status", "spec"))
        counted.append(f"{each['metadata']['name']} ({current}/{desired} replicas created)")
    return ", ".join(counted) or "<none>"


@describes("apps", "StatefulSet")
def describe_stateful_set(subject: Subject, text: Text) -> None:
    spec, pod_selector = subject.spec, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("CreationTimestamp", format_local_time(subject.meta["creationTimestamp"]))
    text.field("Selector", pod_selector)
    write_labels(subject, text)
    text.optional("Service Name", spec.get("serviceName"))
    text.optional("Pod Management Policy", spec.get("podManagementPolicy"))
    text.field("Replicas", f"{spec.get('replicas', 0)} desired | {subject.status.get('replicas', 0)} total")
    strategy = spec.get("updateStrategy") or {}
    text.field("Update Strategy", strategy.get("type", ""))
    rolling = strategy.get("rollingUpdate") or {}
    if "partition" in rolling:
        text.inside().field("Partition", rolling["partition"])
        text.inside().if_present("MaxUnavailable", rolling, "maxUnavailable")
    if retention := spec.get("persistentVolumeClaimRetentionPolicy"):
        inside = text.section("Persistent Volume Claim Retention Policy")
        inside.field("WhenDeleted", retention.get("whenDeleted", ""))
        inside.field("WhenScaled", retention.get("whenScaled", ""))
    text.field("Pods Status", phase_counts(subject, pod_selector))
    describe_pod_template(text, spec["template"])
    _describe_claim_templates(text, spec.get("volumeClaimTemplates") or [])


def _describe_claim_templates(text: Text, templates: list[Object]) -> None:
    inside = text.list_section("Volume Claims", templates)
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
    spec, status, pod_selector = subject.spec, subject.status, selector_text(subject.spec["selector"])
    write_names(subject, text)
    text.field("Selector", pod_selector)
    text.field("Node-Selector", format_labels(spec["template"]["spec"].get("nodeSelector")))
    write_labels(subject, text)
    text.row(f"Desired Number of Nodes Scheduled: {status.get('desiredNumberScheduled', 0)}")
    text.row(f"Current Number of Nodes Scheduled: {status.get('currentNumberScheduled', 0)}")
    text.row(f"Number of Nodes Scheduled with Up-to-date Pods: {status.get('updatedNumberScheduled', 0)}")
    text.row(f"Number of Nodes Scheduled with Available Pods: {status.get('numberAvailable', 0)}")
    text.row(f"Number of Nodes Misscheduled: {status.get('numberMisscheduled', 0)}")
    text.field("Pods Status", phase_counts(subject, pod_selector))
    describe_pod_template(text, spec["template"])


@describes("batch", "Job")
def describe_job(subject: Subject, text: Text) -> None:
    spec, status = subject.spec, subject.status
    write_names(subject, text)
    text.field("Selector", selector_text(spec.get("selector")))
    write_labels(subject, text)
    write_controlled_by(text, subject.meta)
    text.if_present("Parallelism", spec, "parallelism")
    text.field("Completions", spec.get("completions", "<unset>"))
    text.if_present("Completion Mode", spec, "completionMode")
    text.if_present("Suspend", spec, "suspend")
    text.if_present("Backoff Limit", spec, "backoffLimit")
    text.if_present("TTL Seconds After Finished", spec, "ttlSecondsAfterFinished")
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
    text.field("Time Zone", spec.get("timeZone", "<unset>"))
    text.field("Successful Job History Limit", spec.get("successfulJobsHistoryLimit", "<unset>"))
    text.field("Failed Job History Limit", spec.get("failedJobsHistoryLimit", "<unset>"))
    text.field("Starting Deadline Seconds", _format_seconds(spec.get("startingDeadlineSeconds")))
    job_spec = spec["jobTemplate"]["spec"]
    text.field("Selector", selector_text(job_spec["selector"]) if job_spec.get("selector") else "<unset>")
    text.field("Parallelism", job_spec.get("parallelism", "<unset>"))
    text.field("Completions", job_spec.get("completions", "<unset>"))
    if "activeDeadlineSeconds" in job_spec:
        text.field("Active Deadline Seconds", _format_seconds(job_spec["activeDeadlineSeconds"]))
    describe_pod_template(text, job_spec["template"])
    last = status.get("lastScheduleTime")
    text.field("Last Schedule Time", format_local_time(last) if last else "<unset>")
    text.field("Active Jobs", join_values([each["name"] for each in status.get("active") or []]) or "<none>")


def _format_seconds(value: Any) -> str:
    return "<unset>" if value is None else f"{value}s"
