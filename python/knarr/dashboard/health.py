"""Decides what looks broken: the tone of a table's cells, and the objects that `knarr why` has findings about."""

import re
from collections.abc import Mapping
from typing import Final, Literal

from knarr.client.protocol import Object, Resource
from knarr.conventions.node_faults import FAULT_CONDITIONS
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.dashboard.pod_states import RUNNING_NOT_READY
from knarr.diagnosis import Diagnosis, Finding, ObjectRef
from knarr.diagnosis.custom import HEALTHY_CONDITIONS, UNHEALTHY_CONDITIONS

Tone = Literal["good", "warning", "bad", "neutral", ""]

#: The status words of Kubernetes' own kinds, and a few that are common among operators. Any other word is neutral.
_GOOD: Final = ("Running", "Ready", "Active", "Bound", "Available", "Healthy")
_WARNING: Final = (
    *("Pending", "Terminating", "Unknown", "Waiting", "Creating", "Suspended", "Released", "SchedulingDisabled"),
    *("ContainerCreating", "PodInitializing", "RestartingAllContainers", "SchedulingGated"),
)
_BAD: Final = (
    *UNHEALTHY_CONDITIONS,
    *("NotReady", RUNNING_NOT_READY, "Unhealthy", "Lost", "Invalid", "FailureTarget"),
    # images
    *("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"),
    "ErrImageCopy",
    *("RegistryUnavailable", "SignatureValidationFailed"),
    # containers
    *("CreateContainerConfigError", "CreateContainerError", "RunContainerError", "StartError", "ContainerCannotRun"),
    *("PreCreateHookError", "PreStartHookError", "PostStartHookError"),
    *("CrashLoopBackOff", "OOMKilled", "ContainerStatusUnknown"),
    # pods that their node has rejected or stopped
    *("Evicted", "DeadlineExceeded", "NodeLost", "NodeAffinity", "NodePorts", "SysctlForbidden"),
    *("UnexpectedAdmissionError", "OutOfcpu", "OutOfmemory", "OutOfpods", "OutOfephemeral-storage"),
)
_TONES: Final[dict[str, Tone]] = {
    **dict.fromkeys(_GOOD, "good"),
    **dict.fromkeys(_WARNING, "warning"),
    **dict.fromkeys(_BAD, "bad"),
}
_WORST_FIRST: Final[tuple[Tone, ...]] = ("bad", "warning", "good")
_FINISHED: Final = ("Completed", "Succeeded")
_TRUE_IS_GOOD: Final = {each.lower() for each in (*HEALTHY_CONDITIONS, "ContainersReady", "PodScheduled", "Attached")}
_TRUE_IS_BAD: Final = {
    each.lower() for each in (*UNHEALTHY_CONDITIONS, *FAULT_CONDITIONS, "ReplicaFailure", "FailureTarget")
}
_CLUSTER: Final = ("knarr.dev/v1", "Cluster")  # A fault that belongs to no host is reported on this kind.
_RATIO: Final = re.compile(r"(\d{1,9})/(\d{1,9})", re.ASCII)
# The status of a container that has ended without a reason.
_EXIT: Final = re.compile(r"(ExitCode|Signal):[1-9]\d*", re.ASCII)


def status_tone(status: str) -> Tone:
    """The tone of a status word. For a list such as `Ready,SchedulingDisabled`, the worst tone wins."""
    tones = {_word_tone(each) for each in (status, *status.split(","))}
    return next((each for each in _WORST_FIRST if each in tones), "neutral")


def _word_tone(word: str) -> Tone:
    reason = word.removeprefix("Init:")
    if reason != word and _RATIO.fullmatch(reason):
        return "warning"
    return "bad" if _EXIT.fullmatch(reason) else _TONES.get(reason, "neutral")


def condition_tone(type_: str, status: str) -> Tone:
    """The tone of a condition. If True could be either good or bad for this type, the condition has no tone."""
    tones: dict[str, Tone] = {}
    if type_.lower() in _TRUE_IS_GOOD:
        tones = {"true": "good", "false": "bad", "unknown": "warning"}
    elif type_.lower() in _TRUE_IS_BAD:
        tones = {"true": "bad"}
    return tones.get(status.partition(" ")[0].lower(), "")


def _readiness_tone(cells: Mapping[str, str]) -> Tone:
    ready = cells.get("ready", "")
    ratio = _RATIO.fullmatch(ready) or _RATIO.fullmatch(f"{ready}/{cells.get('desired')}")
    if ratio is None or not int(ratio[2]) or cells.get("status") in _FINISHED:
        return ""
    if int(ratio[1]) >= int(ratio[2]):
        return "good"
    if cells.get("status") == "Running":
        return status_tone(RUNNING_NOT_READY)
    return "warning" if int(ratio[1]) or status_tone(cells.get("status", "")) == "warning" else "bad"


def cell_tones(row: Mapping[str, str]) -> dict[str, Tone]:
    """The tones of a row's cells, by column. Custom resources use the same column names, in upper or lower case."""
    cells = {column.lower(): text for column, text in row.items()}
    readiness = _readiness_tone(cells)

    def tone(column: str, text: str) -> Tone:
        if column in ("status", "phase", "state", "health", "condition") and text:
            return readiness if readiness and text in _GOOD else status_tone(text)
        if (column, text) in (("type", "Warning"), ("external-ip", "<pending>"), ("endpoints", "<none>")):
            return "warning"
        if column == "targets" and "<unknown>" in text:
            return "warning"
        return readiness if column == "ready" and readiness else condition_tone(column, text)

    return {column: found for column, text in row.items() if (found := tone(column.lower(), text))}


def findings_by_object(report: Diagnosis, resource: Resource) -> dict[tuple[str, str], Finding]:
    """The worst finding about each object of a kind, by namespace and name."""
    return {
        (each.namespace, each.name): finding
        for finding in reversed(report.findings)
        for each in (finding.object, *finding.affected)
        if (each.api_version.rpartition("/")[0], each.kind) == (resource.group, resource.kind)
    }


def with_title(finding: Object) -> Object:
    """Add a title to a finding's JSON. The title names the workload or object, even if the message does not."""
    workloads = (*WORKLOAD_KINDS, "Pod")
    owners = (each for kind in workloads for each in finding["affected"] if each["kind"] == kind)
    found = next(owners, finding["object"]) if finding["object"]["kind"] in workloads else finding["object"]
    subject = ObjectRef(found["apiVersion"], found["kind"], found["namespace"], found["name"])
    title = finding["message"]
    is_named = re.search(rf"(?i){re.escape(subject.kind)} (\S+/)?{re.escape(subject.name)}(?![\w-])", title)
    if not is_named and (subject.api_version, subject.kind) != _CLUSTER:
        others = finding["affectedCounts"].get(subject.kind, 1) - 1
        title = f"{subject}{f' and {others} more' if others > 0 else ''}: {title}"
    return finding | {"title": title}
