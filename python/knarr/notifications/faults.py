"""Reduces a verdict to faults with stable keys, and says which of them belong together."""

import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from knarr.conventions import planned_stops
from knarr.conventions.faults import Finding, ObjectRef, is_lasting
from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS, WORKLOAD_KINDS, workload_kind
from knarr.diagnosis.report import Diagnosis
from knarr.kits.text.wording import plain_name
from knarr.status.findings import CLUSTER

NO_MAJORITY: Final = "NoMajority"
_PLAIN_KIND: Final = re.compile(r"[A-Za-z][-A-Za-z0-9]{0,62}")
#: These faults mean that a host is gone, so that its other faults cannot be seen.
ABSENCES: Final = planned_stops.ABSENCES | {"ApiNotReady", "MasterStopping", "NotRunning"}
#: Several hosts often have one of these faults for the same cause, although they notice it at different times.
SHARED_BY_HOSTS: Final = frozenset(
    {
        "ClockDiffers",
        "DnsUpstreamDown",
        "HeartbeatFailing",
        "LoginProviderFailing",
        "NotificationsFailing",
        "SecuritySettingsDiffer",
    }
)
#: One broken network path causes these faults on several nodes, because each node reports its own end.
BROKEN_PATHS: Final = frozenset({"ForwardingDropped", "PodsUnreachable"})
#: One bad disk gives a host several of these faults. The verdict shows them all, because each has its own hint.
DISK_FAULTS: Final = frozenset(
    {
        "DiskFailing",
        "DiskFull",
        "DiskHanging",
        "DiskOutOfInodes",
        "DiskPressure",
        "DiskReadOnly",
        "NamespaceBeyondShare",
    }
)
FAILED_WRITES: Final = frozenset({"AuditFailing", "ClusterBackupFailing", "HistoryFailing", "TasksFailing"})
#: These faults are grouped, because the backups of the cluster and of volumes often go to one disk or bucket.
FAILED_BACKUPS: Final = frozenset({"BackupFailing", "ClusterBackupFailing"})
#: If several faults on one host have the same reason, these fields distinguish them.
PART_FIELDS: Final = ("address", "backend", "issuer", "path", "setting")
#: A workload can have these faults because one of its nodes is gone.
DISPLACEMENTS: Final = frozenset(
    {
        "InsufficientResources",
        "NoEligibleNode",
        "NoEndpoints",
        "NodeNotReady",
        "NodeSelectorMismatch",
        "NotScheduled",
        "PodAntiAffinity",
        "RolloutStuck",
        "StuckTerminating",
        "TopologySpread",
        "Unschedulable",
        "UntoleratedTaint",
        "VolumeUnavailable",
    }
)


@dataclass(frozen=True, slots=True)
class Fault:
    """What is remembered of a finding. It has no log, no evidence and no age.

    kind, name: the fault's subject. The name begins with the namespace, if there is one.
    part: the subject's directory, address or setting that has the fault, or "".
    host: the host that has the fault; "" if the host is unknown, or if the fault is everywhere.
    workloads: the affected workloads, each as `Deployment shop/web`.
    """

    reason: str
    kind: str
    name: str
    hint: str = ""
    part: str = ""
    host: str = ""
    workloads: tuple[str, ...] = ()
    explained_by: tuple[str, ...] = ()

    @property
    def subject(self) -> str:
        return f"{self.kind} {self.name}".strip()

    @property
    def namespace(self) -> str:
        return self.name.rpartition("/")[0]

    @property
    def key(self) -> str:
        return f"{self.reason}: {self.subject}" + (f", {self.part}" if self.part else "")

    @property
    def is_of_workload(self) -> bool:
        return self.subject in self.workloads

    @property
    def is_absence(self) -> bool:
        return self.reason in ABSENCES and self.kind == "Node"

    @property
    def track(self) -> str:
        """The name under which the fault's duration is counted.

        A workload's faults share one name, so the duration keeps counting when the reason changes.
        """
        return self.subject if self.is_of_workload else self.key

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> Fault:
        texts = (value[name] for name in ("reason", "kind", "name", "hint", "part", "host"))
        reason, kind, name, hint, part, host = map(str, texts)
        return cls(reason, kind, name, hint, part, host, tuple(value["workloads"]), tuple(value["explained_by"]))


NOT_CHECKED: Final = Fault("NotChecked", "Cluster", "", "`knarr status --all` says what cannot be read")


@dataclass(frozen=True, slots=True)
class Sighting:
    """The result of one check.

    gaps: a checksum for each thing that could not be read.
    is_blind: no object of the cluster was examined, so only faults of hosts can show.
    """

    lasting: tuple[Fault, ...] = ()
    progressing: tuple[Fault, ...] = ()
    warnings: tuple[Fault, ...] = ()
    gaps: frozenset[int] = frozenset()
    is_blind: bool = False


def sighting_from_verdict(verdict: Diagnosis) -> Sighting:
    lasting = [fault_of(each) for each in verdict.findings if is_lasting(each)]
    return Sighting(
        lasting=(*lasting, NOT_CHECKED) if verdict.unchecked else tuple(lasting),
        progressing=tuple(fault_of(each) for each in verdict.findings if each.severity == "progressing"),
        warnings=tuple(fault_of(each) for each in verdict.findings if each.severity == "warning"),
        gaps=frozenset(zlib.crc32(re.sub("[0-9]+", "0", each).encode()) for each in verdict.unchecked),
        is_blind=not verdict.checked,
    )


def fault_of(finding: Finding) -> Fault:
    owners = _top_workloads(finding)
    subject = finding.object
    if subject.kind in ("Pod", *INTERMEDIATE_KINDS) and subject not in owners:
        subject = next((each for each in owners if each.namespace == subject.namespace), subject)
    subject = _sanitized_ref(subject)
    parts = [] if subject.namespace else [finding.fields[each] for each in PART_FIELDS if each in finding.fields]
    return Fault(
        reason=finding.reason,
        kind=subject.kind,
        name="" if subject == CLUSTER else "/".join(filter(None, (subject.namespace, subject.name))),
        hint=finding.hint,
        part=" ".join(parts),
        host=subject.name if subject.kind == "Node" else finding.fields.get("node", ""),
        workloads=tuple(str(_sanitized_ref(each)) for each in owners),
        explained_by=finding.explained_by,
    )


def _sanitized_ref(ref: ObjectRef) -> ObjectRef:
    """A reference that is safe to show.

    The original may be unsafe: a reference to an owner or to a missing object can have any text as its kind and name.
    """
    kind = ref.kind if _PLAIN_KIND.fullmatch(ref.kind) else "KIND"
    return ref._replace(kind=kind, namespace=ref.namespace and plain_name(ref.namespace), name=plain_name(ref.name))


def _top_workloads(finding: Finding) -> list[ObjectRef]:
    """The workloads that users edit. A pod, ReplicaSet or Job counts only if the finding names no possible owner."""
    named = list(dict.fromkeys((finding.object, *finding.affected)))
    workloads = [each for each in named if workload_kind(each.api_version, each.kind)]
    if not workloads:
        return [finding.object] if finding.object.kind == "Pod" else []
    owned = {WORKLOAD_KINDS[each.kind].creates for each in workloads}
    return [each for each in workloads if each.kind not in owned]


def explains(cause: Fault, fault: Fault) -> bool:
    """Whether `fault` counts as a consequence of `cause`, however old `cause` is."""
    if _may_follow(fault, cause):
        if cause.kind not in ("Node", CLUSTER.kind):
            return fault.subject == cause.subject or _affects_no_other(fault, cause)
        return not cause.is_absence or bool(fault.host) or not fault.workloads or _affects_no_other(fault, cause)
    if fault.reason == "TasksFailing" and cause.reason == NO_MAJORITY:  # The agents' tasks need the API.
        return True
    if fault.is_absence or fault.reason == "TasksFailing":
        return cause.is_absence and cause.host == fault.host
    return cause.is_absence and fault.reason in DISPLACEMENTS and _affects_no_other(fault, cause)


def continues(fault: Fault, earlier: Fault, *, is_replaced: bool) -> bool:
    """Whether `fault` is the same underlying problem as `earlier`. is_replaced: `earlier` is no longer detected."""
    if fault.track == earlier.track or explains(earlier, fault):
        return True
    if fault.kind == "Node":
        return is_replaced and (fault.reason, fault.host) == (earlier.reason, earlier.host)
    return is_replaced and _affects_no_other(fault, earlier)


def accompanies(fault: Fault, other: Fault) -> bool:
    """Whether a fault has the same cause as another fault that began a moment ago."""
    reasons = {fault.reason, other.reason}
    if len(reasons) == 1 and (fault.reason in SHARED_BY_HOSTS or fault.subject == other.subject):
        return True
    if reasons == FAILED_BACKUPS:
        return True
    if reasons <= BROKEN_PATHS or (fault.reason == "PodsUnreachable" and other.is_absence):
        return True
    if fault.host == other.host and reasons & DISK_FAULTS and reasons <= DISK_FAULTS | FAILED_WRITES:
        return True
    if fault.reason in DISPLACEMENTS and not fault.is_absence and (other.is_absence or other.reason == "DiskPressure"):
        return True
    return _may_follow(fault, other) or (fault.reason != NO_MAJORITY and explains(fault, other))


def _may_follow(fault: Fault, cause: Fault) -> bool:
    """Whether the fault's detector names this cause. A host's fault explains nothing on other hosts."""
    return cause.reason in fault.explained_by and (cause.host == fault.host or not cause.host or not fault.host)


def _affects_no_other(fault: Fault, earlier: Fault) -> bool:
    return bool(fault.workloads) and all(each in earlier.workloads for each in fault.workloads)
