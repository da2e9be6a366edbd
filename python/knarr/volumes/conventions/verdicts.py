"""The verdict on a claim's data, as a pure function of API objects. `why`, `status` and `volume list` show it.

present           nothing suggests a problem
missing           the claim's node does not have the directory, or a running pod uses a different directory
stranded          the claim's node has left the cluster, or is not ready
restore-failed    see `failed_restores` in volume_tasks.py
diverged          another node has an old directory of the claim, with writes newer than the restored backup
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal, NamedTuple

from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.conventions.volume_reports import listed_volumes, unconfirmed_volumes
from knarr.kits.objects import Object, annotations_of, at, condition, labels_of, name_of
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.kits.text.wording import command, format_names
from knarr.volumes.conventions.backups import BackupResult, host_of, is_local_path
from knarr.volumes.conventions.directories import DirectoryReport, directory_reports, left_behind
from knarr.volumes.conventions.tasks import TaskSummary, failed_restores, unresolved_restores

State = Literal["present", "missing", "stranded", "restore-failed", "diverged"]

MISSING: Final = FaultType("VolumeMissing", grace_seconds=30, explained_by=("VolumesDiskAbsent",))
NODE_MISSING: Final = FaultType("VolumeNodeMissing")
NODE_NOT_READY: Final = FaultType("VolumeNodeNotReady", grace_seconds=300, explained_by=("NodeNotReady",))
# A refused restore stops counting as failed once a command marks it as seen. The grace period allows time for that.
RESTORE_FAILED: Final = FaultType("VolumeRestoreFailed", grace_seconds=5)
RESTORE_REFUSED: Final = FaultType("VolumeRestoreRefused", "warning")
DIVERGED: Final = FaultType("VolumeDiverged")

_HOST_NAME: Final = "kubernetes.io/hostname"
_CREATED: Final = "knarr.dev/directory-created"
_AGENT: Final = "knarr.dev/volumes"  # an annotation that every agent sets, and no kubelet
_RESTORE: Final = "knarr volume restore {} -n {}"
_RESCUE: Final = (
    "do not stop the pod yet: it may hold the only copy of its open files, so first save what it can still export."
    " Then, "
)


class ClaimVerdict(NamedTuple):
    """The verdict on one claim. state: the state of the first finding that is worse than a warning."""

    state: State
    findings: tuple[Finding, ...]


class _Copy(NamedTuple):
    node: str
    host: str
    written: int


class VolumeFacts:
    """An index of what the Nodes and the tasks say about volumes. nodes: None if they could not be read."""

    def __init__(self, nodes: Iterable[Object] | None, tasks: Sequence[TaskSummary]) -> None:
        self.knows_nodes = nodes is not None
        self.labels: set[tuple[str, str]] = set()
        self.nodes: dict[str, Object] = {}  # This map and the next two are keyed by host name.
        self.listed: dict[str, set[str]] = {}
        self.reports: dict[str, dict[str, DirectoryReport]] = {}
        self.copies: defaultdict[str, list[_Copy]] = defaultdict(list)  # the unconfirmed directories, by volume
        for node in nodes or ():
            self._add_node(node)
        self.failed_restores = failed_restores(tasks)
        refusals = (each for each in unresolved_restores(tasks) if each.is_seen_refusal)
        self.refused_restores = {claim: each for each in refusals for claim in each.claims}
        self.switching = {claim for each in tasks if each.may_switch_directories for claim in each.claims}

    def _add_node(self, node: Object) -> None:
        name = name_of(node)
        host = labels_of(node).get(_HOST_NAME, name)
        self.labels.update(labels_of(node).items())
        self.nodes[host] = node
        self.listed[host] = listed_volumes(annotations_of(node))
        reports = self.reports[host] = directory_reports(node)
        for mark in unconfirmed_volumes(name, annotations_of(node)) if reports else ():
            if mark.name in reports:
                self.copies[mark.name].append(_Copy(name, host, reports[mark.name].written))


def claim_ref(claim: str) -> ObjectRef:
    """The reference to a claim that is given as NAMESPACE/NAME."""
    namespace, _, name = claim.partition("/")
    return ObjectRef("v1", "PersistentVolumeClaim", namespace, name)


def judge_claim(claim: ObjectRef, volume: Object | None, facts: VolumeFacts, now: float) -> ClaimVerdict:
    """The verdict on a claim, which need not exist. volume: its PersistentVolume, or None if it has none."""
    found: list[tuple[State, Finding | None]] = []
    if volume is not None and facts.knows_nodes:
        found.append(
            (
                "stranded",
                _missing_node_finding(claim, volume, facts) or _unready_node_finding(claim, volume, facts, now),
            )
        )
        if is_local_path(volume):
            found.append(("missing", _missing_directory_finding(claim, volume, facts, now)))
            is_available = not any(finding for _, finding in found)
            found.append(("diverged", _divergence_finding(claim, volume, facts, is_available)))
    found.append(("restore-failed", _failed_restore_finding(claim, volume, facts, now)))
    states = (state for state, finding in found if finding and finding.severity != "warning")
    return ClaimVerdict(next(states, "present"), tuple(finding for _, finding in found if finding))


def is_tied_to_nodes(volume: Object) -> bool:
    """Whether the verdict on this volume depends on Nodes."""
    return any(next(_node_name_requirements(volume, term), None) for term in _affinity_terms(volume))


def _affinity_terms(volume: Object) -> list[Object]:
    return at(volume, "spec", "nodeAffinity", "required", "nodeSelectorTerms") or []


def _node_name_requirements(volume: Object, term: Object) -> Iterator[Object]:
    """The expressions in a node affinity term that tie the volume to particular nodes.

    A network volume's zone does not count, because the zone may have no node until an autoscaler adds one.
    """
    is_local = bool(volume["spec"].keys() & {"local", "hostPath"})
    for each in term.get("matchExpressions") or ():
        if each["operator"] == "In" and (is_local or each["key"] == _HOST_NAME):
            yield each


def _full_name(claim: ObjectRef) -> str:
    return f"{claim.namespace}/{claim.name}"


def _restore_command(claim: ObjectRef, flags: str, *names: str) -> str:
    return "`" + command(f"{_RESTORE} {flags}", claim.name, claim.namespace, *names) + "`"


def _removal_command(host: str) -> str:
    return "`" + command("knarr host remove {} --restore", host) + "`"


def _volume_ref(volume: Object) -> ObjectRef:
    return ObjectRef("v1", "PersistentVolume", "", name_of(volume))


def _missing_node_finding(claim: ObjectRef, volume: Object, facts: VolumeFacts) -> Finding | None:
    def missing_nodes(term: Object) -> str:
        for each in _node_name_requirements(volume, term):
            if not any((each["key"], value) in facts.labels for value in each["values"]):
                return format_names(each["values"])
        return ""

    missing = list(map(missing_nodes, _affinity_terms(volume)))
    if not missing or not all(missing):
        return None
    nodes = format_names(missing)
    text = f"the data of PersistentVolume {name_of(volume)} is on node {nodes}, which is not in the cluster"
    hint = "join that host again under the same name"
    if is_local_path(volume) and not BackupResult.of(volume).time:
        hint += ". No backup of it is recorded; if `knarr volume list --backups` shows one all the same, run"
        hint += f" {_removal_command(host_of(volume))} on a master"
    elif is_local_path(volume):
        hint += f", or restore its volumes from their backups: run {_removal_command(host_of(volume))} on a master"
    hint += ". Only if the data is lost for good, create the claim again, which is then empty"
    evidence = [f"no pod that uses the claim {_full_name(claim)} can be scheduled"]
    fields = {"claim": _full_name(claim), "node": nodes}
    return NODE_MISSING.finding(_volume_ref(volume), text, hint, evidence=evidence, fields=fields)


def _unready_node_finding(claim: ObjectRef, volume: Object, facts: VolumeFacts, now: float) -> Finding | None:
    node = facts.nodes.get(host_of(volume)) if is_local_path(volume) else None
    if node is None or (ready := condition(node, "Ready")).get("status") == "True":
        return None
    since = seconds_or_zero(ready.get("lastTransitionTime") or node["metadata"].get("creationTimestamp"))
    text = f"the data of claim {_full_name(claim)} is on node {name_of(node)}, which is not ready"
    hint = (
        "start that host, or repair its network. Only if it is lost for good, restore its volumes from their backups,"
        f" which lack the later writes: run {_removal_command(name_of(node))} on a master"
    )
    fields = {"claim": _full_name(claim), "node": name_of(node)}
    return NODE_NOT_READY.finding(_volume_ref(volume), text, hint, age_seconds=now - since, fields=fields)


def _missing_directory_finding(claim: ObjectRef, volume: Object, facts: VolumeFacts, now: float) -> Finding | None:
    host = host_of(volume)
    name = name_of(volume)
    if (node := facts.nodes.get(host)) is None:
        return None
    age = float("inf")
    if (report := facts.reports[host].get(name)) is None:
        if name in facts.listed[host] or _CREATED not in annotations_of(volume) or not _lists_volumes(node):
            return None
        # The node has forgotten the volume, as after the restore of a snapshot. A new Node needs a moment to list its
        # volumes, so compute the fault's age and let the grace period apply.
        report = DirectoryReport("absent")
        age = now - max(seconds_or_zero(each["metadata"].get("creationTimestamp")) for each in (node, volume))
    if report.state == "present":
        return None
    if report.state == "binned" and _full_name(claim) in facts.switching:
        return None
    problem = {"absent": "is missing", "binned": "is in the bin", "replaced": "was replaced under its running pod"}
    text = f"the directory of claim {_full_name(claim)} on node {name_of(node)} {problem[report.state]}"
    evidence = [f"it belongs at {report.path}"] if report.path else []
    if report.pod:
        evidence.append(f"pod {report.pod} still runs with the earlier directory, so its writes do not reach the claim")
    fields = {"volume": name, "node": name_of(node), "directory": report.state, "path": report.path, "pod": report.pod}
    fields = {key: value for key, value in fields.items() if value}
    hint = _missing_hint(claim, report)
    return MISSING.finding(claim, text, hint, age_seconds=age, evidence=evidence, fields=fields)


def _lists_volumes(node: Object) -> bool:
    runtime = at(node, "status", "nodeInfo", "containerRuntimeVersion") or ""
    return _AGENT in annotations_of(node) and not runtime.startswith("hollow:")


def _missing_hint(claim: ObjectRef, report: DirectoryReport) -> str:
    rescue = _RESCUE if report.pod else ""
    restore = _restore_command(claim, "--stop-pods")
    if report.state == "replaced":
        return (
            f"{rescue}if the earlier directory was only moved, put it back in place of the new one."
            f" Otherwise {restore} stops the pod and restores a backup."
            " Only if the new directory has the right data, restart the pod"
        )
    if report.state == "binned":
        return (
            f"{rescue}`knarr volume list` shows where its data is now; {restore} brings it back, or names the choices"
        )
    return (
        f"{rescue}if its disk is not mounted, mount it; if the directory was moved, move it back."
        f" Otherwise {restore} takes the data from the bin or a backup."
        " Only if the data is lost for good, create the directory again with mode 777, and delete its pods"
    )


def _divergence_finding(claim: ObjectRef, volume: Object, facts: VolumeFacts, is_available: bool) -> Finding | None:
    """Report old copies of a claim's data if they contain writes that the claim lacks.

    is_available: whether the claim's own directory can be used.
    """
    name = name_of(volume)
    copies = [each for each in facts.copies.get(name, ()) if each.host != host_of(volume)]
    if not copies:
        return None
    backup_times = left_behind(volume)
    # Ignore the copy that a running task has made. That copy exists before the PersistentVolume names the new node.
    if _full_name(claim) in facts.switching:
        copies = [each for each in copies if each.host in backup_times]
    created = seconds_or_zero(volume["metadata"].get("creationTimestamp"))
    newer = [each for each in copies if each.written > backup_times.get(each.host, created)]
    if not newer:
        return None
    newest = max(newer, key=lambda each: each.written)
    text = f"node {newest.node} has another directory of claim {_full_name(claim)}, with writes that the claim lacks"
    evidence = [f"{name} on node {each.node} was last written at {format_time(each.written)}" for each in newer]
    if backup_time := backup_times.get(newest.host):
        evidence.append(f"the claim was restored from a backup of {format_time(backup_time)}")
    beside = _restore_command(claim, "--from {}@{} --as {}", name, newest.node, f"{claim.name[:240]}-old")
    hint = f"to keep both, give it a claim of its own: {beside}."
    if is_available:
        discard = command("knarr volume discard {}@{}", name, newest.node)
        hint += f" If those writes are not needed, `{discard}` puts it into the bin, which deletes it later"
    else:
        hint += " Do not discard it while the claim's own directory is not available"
    return DIVERGED.finding(claim, text, hint, evidence=evidence, fields={"volume": name, "node": newest.node})


def _failed_restore_finding(claim: ObjectRef, volume: Object | None, facts: VolumeFacts, now: float) -> Finding | None:
    fault, task = RESTORE_FAILED, facts.failed_restores.get(_full_name(claim))
    if task is None and volume is None:
        fault, task = RESTORE_REFUSED, facts.refused_restores.get(_full_name(claim))
    if task is None:
        return None
    text = f"the restore of claim {_full_name(claim)} failed: {task.error}"
    cancel = command("knarr volume cancel {} -n {}", claim.name, claim.namespace)
    hint = f"{task.hint or 'correct that'}. If the restore is still wanted, run it again; otherwise `{cancel}`"
    evidence = [f"it failed at {format_time(task.ended)}"]
    # Use abs, because the master's clock may be ahead. A negative age would keep the fault in its grace period.
    age = abs(now - task.ended)
    return fault.finding(claim, text, hint, age_seconds=age, evidence=evidence, fields={"task": task.name})
