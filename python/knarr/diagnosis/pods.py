"""Checks a pod in lifecycle order: scheduling, node, volumes and sandbox, containers, readiness, termination."""

from collections.abc import Iterable, Iterator
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NODES
from knarr.conventions.faults import Severity, ref_of
from knarr.conventions.node_faults import DISK_SHARE_HINT
from knarr.conventions.pod_causes import PodCause, cause_in, volume_report_in
from knarr.conventions.release_gate import DRAIN, DRAIN_SECONDS_MAX, hold_of
from knarr.diagnosis import deleted_claims, mounts, references
from knarr.diagnosis.containers import Container, check_container
from knarr.diagnosis.deletion import finalizer_causes
from knarr.diagnosis.devices import unhealthy_device_causes, unknown_request_causes
from knarr.diagnosis.held_pods import held_pod_cause
from knarr.diagnosis.inquiry import CAUSES_MAX, REACTION_SECONDS, START_SECONDS, Cause, Inquiry, Verdict, only_warnings
from knarr.diagnosis.mount_causes import relative_path_cause, unmounted_claim_causes
from knarr.diagnosis.nodes import not_ready_causes
from knarr.diagnosis.reader import MISSING, Event
from knarr.diagnosis.scheduling import scheduling_causes, volume_claim_causes
from knarr.kits.objects import at, condition, conditions_of, controller_of, name_of, namespace_of, reason_and_message
from knarr.kits.text.quantity import quantity
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import command, format_fraction, format_names

#: The Events of a pod whose containers cannot be created yet: the finding's reason, its message and its hint.
_SETUP_FAILURES: Final = {
    "FailedMount": ("MountFailed", "a volume cannot be mounted", "correct the volume, or its driver on that node"),
    "FailedMapVolume": ("MountFailed", "a volume cannot be mapped", "correct the volume, or its driver on that node"),
    "FailedAttachVolume": ("AttachFailed", "a volume cannot be attached", "check its driver, and who else uses it"),
    "FailedCreatePodSandBox": (
        "SandboxFailed",
        "the sandbox cannot be created",
        "check that node's runtime and network",
    ),
    "FailedPrepareDynamicResources": (
        "DeviceNotPrepared",
        "the devices of a claim cannot be prepared",
        "check their driver on that node. A pod with a new claim must not set nodeName",
    ),
    "NetworkNotReady": ("SandboxFailed", "the node's network is not ready", "check the network plugin on that node"),
}
_MEMORY_LIMIT_MIN: Final = 6 << 20  # Docker rejects less, and runc itself needs a few MiB.
_LOW_MEMORY_SYMPTOMS: Final = ("SandboxFailed", "CannotStart", "OutOfMemory", "NotReady")
#: A fixed hint replaces the Event's own advice, because anybody who can write Events could plant commands there.
_LOCAL_VOLUME_HINT: Final = (
    "on that node, mount the volume's disk, restore its directory, or rename a second copy; the pod then starts by"
    " itself. Only if the data is lost for good, create the directory empty, with mode 777"
)
_BIN_HINT: Final = "`knarr volume list` shows where its data is now; bring it back with `knarr volume restore`"
_SHARE_HINTS: Final[dict[PodCause | None, str]] = {
    PodCause.DISK_SHARE: DISK_SHARE_HINT,
    PodCause.OTHER_SHARE: "remove pods of the namespace from that node, or use another node",
}


async def check_pod(inquiry: Inquiry, pod: Object) -> Verdict:
    verdict = await _check_lifecycle(inquiry, pod)
    others = [each for each in verdict.causes if each.reason not in _LOW_MEMORY_SYMPTOMS or each.severity == "warning"]
    if len(others) < len(verdict.causes) and (causes := await _low_memory_causes(inquiry, pod)):
        verdict = verdict._replace(causes=causes + others)
    return verdict._replace(causes=[*await deleted_claims.causes_for_pod(inquiry, pod), *verdict.causes])


async def _low_memory_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """Find memory limits that are too low for any container to start. Such limits usually have a wrong unit."""
    spec, causes = pod["spec"], []
    for holder in (spec, *spec.get("initContainers", ()), *spec["containers"]):
        limit = at(holder, "resources", "limits", "memory")
        if not limit or not 0 < (size := quantity(limit)) < _MEMORY_LIMIT_MIN:
            continue
        evidence, example = f"a container needs about {_MEMORY_LIMIT_MIN >> 20}Mi to start", "128Mi"
        if limit.endswith("m") or size < 16:  # A tiny size suggests `m` too, because the API stores 2000m as 2.
            evidence, example = "the suffix m means thousandths of a byte, not megabytes", f"{int(size * 1000)}Mi"
        elif limit.isdecimal() and size < 1 << 16:
            evidence, example = "a number without a suffix means bytes", f"{limit}Mi"
        owner = "the pod" if holder is spec else f"container {holder['name']}"
        text, where = f"the memory limit {limit} of {owner} is too low", await inquiry.workload_of(pod)
        hint = f"set resources.limits.memory to a value such as {example}"
        causes.append(inquiry.cause("error", "MemoryLimitTooLow", text, where, evidence, hint=hint))
    return causes


async def _check_lifecycle(inquiry: Inquiry, pod: Object) -> Verdict:
    status = pod.get("status") or {}
    if "deletionTimestamp" in pod["metadata"]:
        return Verdict("it is being deleted", await _terminating_causes(inquiry, pod))
    if status.get("phase") == "Succeeded":
        return Verdict("it has completed")
    if status.get("phase") == "Failed":
        return Verdict("it has failed", await _failure_causes(inquiry, pod))
    if not pod["spec"].get("nodeName"):
        return Verdict("it has no node", await scheduling_causes(inquiry, pod))
    is_ready = bool(condition(pod, "Ready", "True"))
    if not is_ready and (causes := await _node_causes(inquiry, pod)):
        return Verdict("its node does not work", causes)
    is_new = not is_ready and not status.get("startTime")
    if is_new and (causes := await _node_limit_causes(inquiry, pod, "error", "container")):
        return Verdict("its node does not start it", causes)
    containers = list(_containers(inquiry, pod))
    if not is_ready and (causes := await _volume_causes(inquiry, pod, containers)):
        return Verdict("it waits for a local volume", causes)
    causes = await _container_causes(inquiry, pod, containers)
    causes += await unmounted_claim_causes(inquiry, pod)
    causes += await unknown_request_causes(inquiry, pod)
    causes += await unhealthy_device_causes(inquiry, pod)
    unready = [each for each in containers if not each.is_init and not each.status.get("ready")]
    if unready and only_warnings(causes) and all(at(each.status, "state", "terminated") for each in unready):
        return Verdict(f"it is running, and {format_names(map(str, unready))} completed", causes)
    if not is_ready and only_warnings(causes):
        causes += await _readiness_causes(inquiry, pod, containers)
    if any("waiting" in (each.get("state") or ()) for each in status.get("ephemeralContainerStatuses") or ()):
        causes += await _node_limit_causes(inquiry, pod, "warning", "ephemeral container")
    if resize := condition(pod, "PodResizePending", "True"):
        text, hint = "the node cannot resize the pod now", "request less, or free resources on the node"
        where = await inquiry.workload_of(pod)
        causes.append(inquiry.cause("warning", "ResizePending", text, where, reason_and_message(resize), hint=hint))
    if is_ready:
        for volume in mounts.relative_host_paths(pod["spec"]):
            causes.append(await relative_path_cause(inquiry, pod, volume, "warning"))
        return Verdict(f"it is running and ready on node {pod['spec']['nodeName']}", causes)
    ready = [bool(each.status.get("ready")) for each in containers if not each.is_init]
    return Verdict(
        format_fraction(sum(ready), len(ready), "container", "ready") if unready else "it is not ready", causes
    )


def _containers(inquiry: Inquiry, pod: Object) -> Iterator[Container]:
    for field in ("initContainer", "container"):
        statuses = {each["name"]: each for each in at(pod, "status", f"{field}Statuses") or ()}
        for spec in pod["spec"].get(f"{field}s") or ():
            is_sidecar = field == "initContainer" and spec.get("restartPolicy") == "Always"
            is_init = field == "initContainer" and not is_sidecar
            yield Container(inquiry, pod, spec, statuses.get(spec["name"], {}), is_init, is_sidecar)


async def _container_causes(inquiry: Inquiry, pod: Object, containers: Iterable[Container]) -> list[Cause]:
    """The causes of a pod's containers.

    Explaining one container may read the whole pod, so this stops after a limited number of causes.
    """
    causes: list[Cause] = []
    for container in containers:
        causes += await check_container(container)
        if len(causes) > CAUSES_MAX:
            return [*causes, inquiry.too_many_causes(ref_of(pod), causes[-1].severity)]
    return causes


async def _node_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """Check the pod's node. If it is gone or not ready, the pod's status is out of date."""
    name = pod["spec"]["nodeName"]
    node = await inquiry.reader.get(NODES, name)
    if node is MISSING:
        if stranded := [each for each in await volume_claim_causes(inquiry, pod) if each.reason == "VolumeNodeMissing"]:
            return stranded
        if at(pod, "status", "startTime") or condition(pod, "PodScheduled", "True"):
            hint = "the node was removed, so the cluster deletes its pods within two minutes"
        else:
            hint = "correct spec.nodeName, or delete the pod with --force"
        return [inquiry.missing(NODES, name, "", f"pod {name_of(pod)} is assigned to it", hint=hint)]
    return not_ready_causes(inquiry, node) if node else []


async def _node_limit_causes(inquiry: Inquiry, pod: Object, severity: Severity, what: str) -> list[Cause]:
    """Detect a NodeLimitExceeded wait in the status or in Events. `what` is the kind of container that waits."""
    reason = "NodeLimitExceeded"
    if at(pod, "status", "reason") == reason:
        report = pod["status"].get("message")
    else:
        # Ignore Events from before the pod's start, because the wait that they report is over.
        started = seconds_or_zero(at(pod, "status", "startTime"))
        events = await inquiry.reader.events(pod)
        report = next((each.message for each in events if each.reason == reason and each.time >= started), "")
    if not report:
        return []
    text, where = f"a limit of the node lets no {what} start", await inquiry.workload_of(pod)
    evidence = f"pod {name_of(pod)} on node {pod['spec']['nodeName']}: {report}"
    hint = _SHARE_HINTS.get(cause_in(report), "split the pod into smaller pods")
    return [inquiry.cause(severity, reason, text, where, evidence, hint=hint)]


async def _readiness_causes(inquiry: Inquiry, pod: Object, containers: list[Container]) -> list[Cause]:
    """Explain why a pod is not ready although its containers show no problem."""
    where, name, ready = await inquiry.workload_of(pod), name_of(pod), condition(pod, "Ready")
    events = await inquiry.reader.events(pod)
    if not any("running" in (each.status.get("state") or ()) for each in containers):
        if causes := await _setup_causes(inquiry, pod, events):
            return causes
    elif condition(pod, "ContainersReady", "True"):
        if hold := hold_of(pod):
            return [await held_pod_cause(inquiry, pod, hold)]
        gates = [each["conditionType"] for each in pod["spec"].get("readinessGates") or ()]
        passed = {each["type"] for each in conditions_of(pod) if each["status"] == "True"}
        if closed := [gate for gate in gates if gate not in passed]:
            severity = inquiry.severity(ready.get("lastTransitionTime"), START_SECONDS, "error")
            text, hint = f"the readiness gate {closed[0]} is not True", "check the controller that sets this condition"
            evidence = reason_and_message(condition(pod, closed[0]))
            return [inquiry.cause(severity, "ReadinessGate", text, where, evidence, hint=hint, identity=closed[0])]
        if any(each.reason == "NodeNotReady" for each in events[:1]):
            text, hint = f"node {pod['spec']['nodeName']} was not ready", "check that node's agent or kubelet"
            evidence = f"{inquiry.ago(events[0].time)}, the node controller marked pod {name} as not ready"
            node = await inquiry.reader.get(NODES, pod["spec"]["nodeName"], optional=True)
            back_since = condition(node or {}, "Ready").get("lastTransitionTime") or ready.get("lastTransitionTime")
            severity = inquiry.severity(back_since, REACTION_SECONDS, "error")
            return [inquiry.cause(severity, "NodeNotReady", text, where, evidence, hint=hint, identity=text)]
    if causes := await _pull_causes(inquiry, pod, containers):
        return causes
    since = ready.get("lastTransitionTime") or pod["metadata"]["creationTimestamp"]
    evidence = f"pod {name} on node {pod['spec']['nodeName']} has not been ready for {inquiry.age(since)}"
    latest = f"its last Event, {inquiry.ago(events[0].time)}: {events[0].message}" if events else ""
    if inquiry.severity(since, START_SECONDS) == "progressing":
        return [inquiry.cause("progressing", "Starting", "the pod is not ready yet", where, evidence, latest)]
    text, hint = "the pod is not ready, and no cause was found", "see the log of the node's agent or kubelet"
    return [inquiry.cause("unknown", "NotReady", text, where, evidence, latest, hint=hint)]


async def _pull_causes(inquiry: Inquiry, pod: Object, containers: list[Container]) -> list[Cause]:
    """Detect a waiting container whose last Event is the start of a pull."""
    for container in containers:
        events = await container.events() if "waiting" in (container.status.get("state") or ()) else []
        if events and events[0].reason == "Pulling":
            evidence = f"node {pod['spec']['nodeName']}, {inquiry.ago(events[0].time)}: {events[0].message}"
            hint = "wait; a large image or a slow link takes time, and a nearby mirror makes it faster"
            text = f"the image of {container} is still being pulled"
            return [await container.cause("progressing", "Pulling", text, evidence, hint=hint)]
    return []


async def _volume_causes(inquiry: Inquiry, pod: Object, containers: list[Container]) -> list[Cause]:
    """Detect a local volume that the node cannot use. This also explains why ended containers do not restart."""
    if not any(each.keys() & {"persistentVolumeClaim", "ephemeral"} for each in pod["spec"].get("volumes") or ()):
        return []
    waiting = [at(each.status, "state", "waiting", "message") or "" for each in containers]
    events = await inquiry.reader.events(pod)
    progress = max((each.time for each in events if each.reason in ("Created", "Started")), default=0)
    reports = [each.message for each in events if each.reason == "FailedMount" and each.time > progress]
    found = next(filter(None, map(volume_report_in, (*waiting, *reports))), None)
    if found is None:
        return []
    code, name, cause = found
    evidence = f"pod {name_of(pod)} on node {pod['spec']['nodeName']}: {cause}"
    text, where = f"the local volume {name} cannot be used", await inquiry.workload_of(pod)
    if code is PodCause.VOLUME_BUSY:  # The volume is being moved, restored or backed up.
        text = f"the local volume {name} {cause.removeprefix('it ')}"
        hint = "wait; the pod then starts by itself. An administrator sees the progress with `knarr volume list`"
        return [inquiry.cause("progressing", "VolumeBusy", text, where, evidence, hint=hint)]
    hint = _BIN_HINT if code is PodCause.VOLUME_IN_BIN else _LOCAL_VOLUME_HINT
    unavailable = inquiry.cause("error", "VolumeUnavailable", text, where, evidence, hint=hint)
    unavailable.explained_by = ("VolumeMissing", "VolumesDiskAbsent")
    return [unavailable]


async def _setup_causes(inquiry: Inquiry, pod: Object, events: list[Event]) -> list[Cause]:
    """Explain volume and sandbox failures. Failures older than the latest container Event are ignored as resolved."""
    progress = max((each.time for each in events if each.container), default=0)
    failures = [each for each in events if each.reason in _SETUP_FAILURES and each.time > progress]
    reports = [each.message for each in failures]
    if causes := await references.reference_causes(inquiry, pod, references.volume_references(pod), reports):
        return causes
    failure = next((each for each in failures if not references.is_about_a_reference(each.message)), None)
    if failure is None:
        return []
    for volume in mounts.relative_host_paths(pod["spec"]):
        if f'volume "{volume["name"]}"' in failure.message:
            return [await relative_path_cause(inquiry, pod, volume, "error", failure.message)]
    reason, text, hint = _SETUP_FAILURES[failure.reason]
    hint = _SHARE_HINTS.get(cause_in(failure.message), hint)
    evidence = f"pod {name_of(pod)} on node {pod['spec']['nodeName']}, {inquiry.ago(failure.time)}: {failure.message}"
    return [inquiry.cause("error", reason, text, await inquiry.workload_of(pod), evidence, hint=hint)]


async def _failure_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    status, where = pod["status"], await inquiry.workload_of(pod)
    stopped = status if status.get("reason") else condition(pod, "DisruptionTarget", "True")
    evidence = f"pod {name_of(pod)}: {reason_and_message(stopped)}" if stopped else ""
    match stopped.get("reason"):
        case "Evicted":
            hint = "if it exceeded a limit, raise that; if the node ran low, request what the pod really uses"
            hint = _SHARE_HINTS.get(cause_in(evidence), hint)
            return [inquiry.cause("error", "Evicted", "the node evicted the pod", where, evidence, hint=hint)]
        case "DeadlineExceeded":
            text = f"the pod ran longer than its deadline of {pod['spec'].get('activeDeadlineSeconds')}s"
            return [
                inquiry.cause("error", "DeadlineExceeded", text, where, evidence, hint="raise activeDeadlineSeconds")
            ]
        case None:
            ended = [each for each in _containers(inquiry, pod) if at(each.status, "state", "terminated", "exitCode")]
            # Prefer regular containers: sidecars are only stopped because another container has ended.
            own = [each for each in ended if each.spec.get("restartPolicy") != "Always"]
            if causes := await _container_causes(inquiry, pod, own or ended):
                return causes
    if (stopped.get("message") or "").startswith("Pod was rejected"):
        text, hint = (
            f"node {pod['spec']['nodeName']} rejected the pod",
            "create it again without nodeName, or with smaller requests",
        )
        return [inquiry.cause("error", "NodeRejected", text, where, evidence, hint=hint)]
    hint = "" if controller_of(pod) else "a failed pod never runs again: delete it, and create it anew"
    return [inquiry.cause("error", "PodFailed", "the pod has failed", where, evidence, hint=hint)]


async def _terminating_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """Explain a terminating pod. A grace period of 0 means that the node is done and only finalizers remain."""
    metadata, name, where = pod["metadata"], name_of(pod), await inquiry.workload_of(pod)
    if not metadata.get("deletionGracePeriodSeconds") and metadata.get("finalizers"):
        return await finalizer_causes(inquiry, pod)
    if pod["spec"].get("nodeName") and (causes := await _node_causes(inquiry, pod)):
        causes[0].evidence.append("a deleted pod stays until its node confirms that it has stopped")
        return causes
    drain_seconds = DRAIN_SECONDS_MAX if DRAIN in (metadata.get("annotations") or {}) else 0
    if inquiry.severity(metadata["deletionTimestamp"], REACTION_SECONDS + drain_seconds) == "progressing":
        evidence = f"pod {name} has a grace period of {metadata.get('deletionGracePeriodSeconds', 0)}s"
        return [inquiry.cause("progressing", "Terminating", "the pod is being stopped", where, evidence)]
    overdue = f"the grace period of pod {name} ended {inquiry.age(metadata['deletionTimestamp'])} ago"
    failures = (each.message for each in await inquiry.reader.events(pod) if each.reason.startswith("Failed"))
    delete = command("knarr delete pod {} -n {} --force", name, namespace_of(pod))
    hint = f"see that node's log; if you are sure that it has stopped: {delete}"
    text = f"node {pod['spec'].get('nodeName')} has not confirmed that the pod has stopped"
    return [inquiry.cause("error", "StuckTerminating", text, where, overdue, next(failures, ""), hint=hint)]
