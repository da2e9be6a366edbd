"""The backups of knarr's local volumes: their age as notes, and failing or overdue backups as causes.

Backups are examined after the checks, and only for the subject itself, because a backup never explains another fault.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.conventions.faults import FaultType, ObjectRef, Severity, ref_of
from knarr.conventions.pod_claims import claim_names
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, workload_kind
from knarr.diagnosis.claim_data import absent_claim_causes, claim_data_causes
from knarr.diagnosis.inquiry import Cause, Inquiry, Verdict, has_error
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.workloads import pods_of
from knarr.kits.objects import annotations_of, at, name_of, namespace_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.wording import command, format_count
from knarr.volumes.conventions.backup_states import VolumeBackupState, state_of
from knarr.volumes.conventions.backups import EVERY_ANNOTATION, INTERVAL_NOT_MET, PROVISIONED_BY, describe_request
from knarr.volumes.conventions.verdicts import MISSING, NODE_MISSING, NODE_NOT_READY

BACKUP_FAILING: Final = FaultType("BackupFailing")
BACKUP_OVERDUE: Final = FaultType("BackupOverdue", explained_by=("VolumeBackupsStopped", "MasterDown", "NoMajority"))
_OVERDUE_HINT: Final = (
    "`knarr volume list` shows whether a backup is under way. Otherwise check that a master with volume-backup-dir"
    " runs, and see logs/controllers.log in its data directory"
)
_NOTES_MAX: Final = 10
_PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"


async def add_backups_of(inquiry: Inquiry, item: Object, verdict: Verdict) -> Verdict:
    """Add the state of an object's backups to its verdict.

    A pod or workload gets only warnings, because it still works without backups.
    """
    kind = item["apiVersion"], item["kind"]
    is_storage = kind in (("v1", "PersistentVolume"), ("v1", "PersistentVolumeClaim"))
    survey = _Survey(inquiry, "error" if is_storage else "warning", ref_of(item))
    with inquiry.reader.ignoring_denials():
        others = await inquiry.isolated(ref_of(item), survey.add_subject(item))
    if is_storage and has_error(survey.causes):
        verdict = verdict._replace(summary=f"{verdict.summary}, but its backups do not work")
    elif not has_error(verdict.causes) and has_error(others):
        verdict = verdict._replace(summary=f"{verdict.summary}, but one of its claims has a fault")
    return verdict._replace(causes=[*verdict.causes, *others, *survey.causes], notes=survey.notes())


async def check_all_backups(inquiry: Inquiry, namespace: str) -> Verdict:
    """Check the backups of all claims in a namespace, or in the cluster.

    Also reports failed restores whose claim does not exist.
    """
    survey = _Survey(inquiry, "error", None)
    with inquiry.reader.ignoring_denials():
        failures = await survey.add_claims(await inquiry.reader.objects(PERSISTENT_VOLUME_CLAIMS, namespace) or ())
        restores = await absent_claim_causes(inquiry, namespace)
    return Verdict("", [*restores, *survey.causes, *failures], notes=survey.notes())


async def _claims_used_by(inquiry: Inquiry, item: Object) -> list[Object]:
    kind, names = (item["apiVersion"], item["kind"]), []
    if kind == ("v1", "PersistentVolumeClaim"):
        return [item]
    if kind == ("v1", "Pod"):
        names = claim_names(item)
    elif kind == ("batch/v1", "CronJob"):
        spec = at(item, *POD_SPEC_PATHS["CronJob"])
        names = claim_names({"metadata": item["metadata"], "spec": spec})
    elif workload_kind(*kind):
        names = [name for pod in await pods_of(inquiry, item, None) or () for name in pod.claims]
    found = [await inquiry.reader.get(PERSISTENT_VOLUME_CLAIMS, name, namespace_of(item)) for name in sorted({*names})]
    return [claim for claim in found if claim]


class _Survey:
    """Collects the states of volumes. subject: the examined object, or None for a namespace or the cluster."""

    def __init__(self, inquiry: Inquiry, severity: Severity, subject: ObjectRef | None) -> None:
        self.causes: dict[Cause, None] = {}
        self._inquiry = inquiry
        self._severity: Severity = severity
        self._subject = subject
        self._states: list[VolumeBackupState] = []
        self._event_notes: list[str] = []

    async def add_subject(self, item: Object) -> list[Cause]:
        if (item["apiVersion"], item["kind"]) == ("v1", "PersistentVolume"):
            self.add_volume(item)
            return []
        claims = await _claims_used_by(self._inquiry, item)
        # Check the claims' data here. No other check does, because a pod looks healthy even if its volume's directory
        # is gone.
        faults = [cause for each in claims for cause in await claim_data_causes(self._inquiry, each)]
        for cause in faults:
            cause.affected.append(ref_of(item))
        return [*faults, *await self.add_claims(claims)]

    async def add_claims(self, claims: Iterable[Object]) -> list[Cause]:
        """Add the claims' volumes to the survey. Returns the causes for claims that could not be examined."""
        return [cause for each in claims for cause in await self._inquiry.isolated(ref_of(each), self._add_claim(each))]

    async def _add_claim(self, claim: Object) -> list[Cause]:
        provisioner = at(claim, "metadata", "annotations", _PROVISIONER)  # a restored claim may have none
        if at(claim, "status", "phase") == "Bound" and provisioner in (None, PROVISIONED_BY[1]):
            volume = await self._inquiry.reader.get(PERSISTENT_VOLUMES, claim["spec"].get("volumeName") or "")
            if volume is None:
                await self._add_events(claim, is_local=bool(provisioner))
            elif volume:
                self.add_volume(volume)
                self._add_unscheduled(claim, volume)
        return []

    def _add_unscheduled(self, claim: Object, volume: Object) -> None:
        """Note a backup interval that has no effect.

        While backups are off, no master tells the claim's owner that the interval is ignored. So this check does.
        """
        every, state = annotations_of(claim).get(EVERY_ANNOTATION), state_of(volume, self._inquiry.now)
        if every is not None and state and not (state.due or state.interval.notice or state.verdict == "excluded"):
            notice = f"{describe_request(every)} has no effect, because no backup is scheduled"
            self._add_notice(ref_of(claim), notice, "an administrator must set volume-backup-dir on a master")

    def _add_notice(self, claim: ObjectRef, notice: str, hint: str) -> None:
        fault, text = INTERVAL_NOT_MET, "a claim does not get the interval of backups that it asks for"
        cause = self._inquiry.cause(fault.severity, fault.code, text, claim, f"claim {claim.name}: {notice}", hint=hint)
        cause.affected += [self._subject, claim] if self._subject else [claim]
        self.causes[cause] = None

    def add_volume(self, volume: Object) -> None:
        now = self._inquiry.now
        if (state := state_of(volume, now)) is None:
            return
        self._states.append(state)
        claim = ref_to(PERSISTENT_VOLUME_CLAIMS, state.claim, state.namespace)
        if state.interval.notice:
            self._add_notice(claim, state.interval.notice, state.interval.hint)
        if state.verdict == "failing":
            cause = self._add_failure(claim, state.result.error, state.result.hint)
            faults = ((MISSING, claim), (NODE_MISSING, ref_of(volume)), (NODE_NOT_READY, ref_of(volume)))
            cause.explained_by = tuple(
                each.code for each, where in faults if self._inquiry.known_causes(each.code, where)
            )
        elif state.verdict == "overdue":
            evidence = f"claim {state.claim}: it was due {duration(now - state.due)} ago"
            self._add_cause(claim, BACKUP_OVERDUE, "a volume's backup is overdue", evidence, _OVERDUE_HINT, identity="")

    async def _add_events(self, claim: Object, is_local: bool) -> None:
        """Read a claim's backups from its Events, for a user who may not read PersistentVolumes."""
        events = await self._inquiry.reader.events(claim)
        attempts = [each for each in events if each.reason in ("BackupMade", "BackupFailed")]
        if attempts and attempts[0].reason == "BackupFailed":
            self._add_failure(ref_of(claim), attempts[0].message, "")
        # Use only an Event about the annotation's current value, because others may be about earlier values.
        if (every := annotations_of(claim).get(EVERY_ANNOTATION)) is not None:
            notices = (each.message for each in events if each.reason == INTERVAL_NOT_MET.code)
            if current := next((each for each in notices if each.startswith(describe_request(every))), ""):
                notice, _, hint = current.rpartition("; to fix: ")
                self._add_notice(ref_of(claim), notice, hint)
        name = self._name(namespace_of(claim), name_of(claim))
        if made := next((each for each in attempts if each.reason == "BackupMade"), None):
            self._event_notes.append(f"claim {name}: backed up {self._inquiry.ago(made.time)}")
        elif is_local:
            self._event_notes.append(f"claim {name}: its volume cannot be read, and no recent Event names a backup")

    def _add_failure(self, claim: ObjectRef, error: str, cure: str) -> Cause:
        retry = command("knarr volume backup {} -n {}", claim.name, claim.namespace)
        hint = f"{cure or 'correct that'}; then an administrator can try again: {retry}"
        evidence = f"claim {claim.name}: {error}"
        return self._add_cause(claim, BACKUP_FAILING, "a volume's last backup failed", evidence, hint, identity=error)

    def _add_cause(
        self, claim: ObjectRef, fault: FaultType, text: str, evidence: str, hint: str, identity: str
    ) -> Cause:
        cause = self._inquiry.cause(self._severity, fault.code, text, claim, evidence, hint=hint, identity=identity)
        cause.explained_by = fault.explained_by
        cause.affected += [self._subject, claim] if self._subject else [claim]
        self.causes[cause] = None
        return cause

    def _name(self, namespace: str, claim: str) -> str:
        """A claim's name, with its namespace unless the report is about that namespace."""
        is_implied = self._subject.namespace if self._subject else self._inquiry.reader.scope
        return claim if is_implied else f"{namespace}/{claim}"

    def notes(self) -> Sequence[str]:
        """A line for each of the most urgent claims."""
        states = sorted(self._states, key=VolumeBackupState.urgency)
        notes = [*map(self._note, states[:_NOTES_MAX]), *self._event_notes][:_NOTES_MAX]
        if more := len(states) + len(self._event_notes) - len(notes):
            lacking = sum(not each.made for each in states[_NOTES_MAX:])
            without = f", {lacking:,} without a backup" if lacking else ""
            notes.append(f"and {format_count(more, 'more claim')}{without}")
        return notes

    def _note(self, state: VolumeBackupState) -> str:
        note = f"claim {self._name(state.namespace, state.claim)}: {state.describe_newest(self._inquiry.now)}"
        if state.verdict == "excluded":
            return f"{note}; it is excluded"
        return note if state.due else f"{note}; none is scheduled (see the setting volume-backup-dir)"
