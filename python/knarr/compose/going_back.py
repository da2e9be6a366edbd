"""The ways back after a failed `up`: the rollback that the file asks for, and the commands that return each Deployment
to the revision with which the whole project last worked."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from knarr.client.rollouts import standing_rollback
from knarr.compose.names import reference_to
from knarr.compose.progress import current_replica_set, owned_by, revision_of
from knarr.compose.stored import Stored
from knarr.compose.waiting import POLL_SECONDS, Clock
from knarr.conventions.rollouts import COMPLETED_REVISION, ROLLBACK_ON_FAILURE, is_on
from knarr.diagnosis import Diagnosis
from knarr.kits.objects import Object, name_of

#: A label, because `rollout undo` replaces annotations, and the hash, because it renumbers revisions.
WORKING_TEMPLATE: Final = "knarr.dev/working-template"
#: A pod that keeps crashing may become ready a few more times, and each time the deadline begins again.
_ROLLBACK_SLACK_SECONDS: Final = 60.0


def _hash_of(replica_set: Object) -> str:
    return str(replica_set["metadata"]["labels"]["pod-template-hash"])


def record_success(stored: Stored) -> None:
    replica_sets = stored.replica_sets()
    for deployment in stored.own("Deployment"):
        current = current_replica_set(deployment, replica_sets)
        if current and deployment["metadata"]["labels"].get(WORKING_TEMPLATE) != _hash_of(current):
            stored.patch(deployment, {"metadata": {"labels": {WORKING_TEMPLATE: _hash_of(current)}}})


def undo_commands(stored: Stored) -> list[str]:
    """One for each Deployment that has changed since the last `up` that succeeded."""
    replica_sets = stored.replica_sets()
    commands = []
    for deployment in stored.own("Deployment"):
        working = deployment["metadata"]["labels"].get(WORKING_TEMPLATE)
        current = current_replica_set(deployment, replica_sets)
        rollback = standing_rollback(deployment)
        for each in owned_by(deployment, replica_sets):
            is_restored = rollback is not None and revision_of(each) == str(rollback.revision)
            if _hash_of(each) == working and each is not current and not is_restored:
                flags = f"--to-revision={revision_of(each)} -n {stored.namespace}"
                commands.append(f"knarr rollout undo {reference_to(deployment)} {flags}")
    return commands


def without_undo_commands(diagnosis: Diagnosis) -> Diagnosis:
    """Remove the ways back that `why` offers. They go back one step, which may lead to another failed release."""
    findings = []
    for each in diagnosis.findings:
        hint = "" if each.reason == "RolloutStuck" else each.hint
        last_edit = replace(each.last_edit, undo="", undo_effects=()) if each.last_edit else None
        findings.append(replace(each, hint=hint, last_edit=last_edit))
    return replace(diagnosis, findings=tuple(findings))


def roll_back(stored: Stored, failed: Object, clock: Clock) -> bool:
    """Have the cluster roll a failed workload back now, if its file asks for that. Returns whether the cluster did.

    `up` recognizes a failure minutes before the progress deadline, so it shortens the deadline until the cluster acts.
    """
    deployment = stored.find("Deployment", name_of(failed)) if failed["kind"] == "Deployment" else None
    if deployment is None or not is_on(deployment["metadata"].get("annotations"), ROLLBACK_ON_FAILURE):
        return False
    if standing_rollback(deployment):
        return True
    if not _has_earlier_version(deployment, stored.replica_sets()):
        return False
    shortest = deployment["spec"].get("minReadySeconds", 0) + 1
    end = clock.now() + 2 * shortest + _ROLLBACK_SLACK_SECONDS
    try:
        stored.patch(deployment, {"spec": {"progressDeadlineSeconds": shortest}})
        while (present := stored.find("Deployment", name_of(failed))) and clock.now() < end:
            if standing_rollback(present):
                return True
            clock.sleep(POLL_SECONDS)
        return False
    finally:
        stored.patch(deployment, {"spec": {"progressDeadlineSeconds": deployment["spec"]["progressDeadlineSeconds"]}})


def _has_earlier_version(deployment: Object, replica_sets: list[Object]) -> bool:
    """Whether the revision that was complete last is not the current one."""

    def completed_revision(replica_set: Object) -> int:
        text = replica_set["metadata"]["labels"].get(COMPLETED_REVISION, "")
        return int(text) if text.isdecimal() else 0

    completed = filter(completed_revision, owned_by(deployment, replica_sets))
    last = max(completed, key=completed_revision, default=None)
    return last is not None and last is not current_replica_set(deployment, replica_sets)
