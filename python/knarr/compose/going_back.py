"""Remembers the revision with which each Deployment last worked, and names the commands that return to it."""

from __future__ import annotations

from typing import Final

from knarr.compose.names import reference_to
from knarr.compose.progress import current_replica_set, owned_by, revision_of
from knarr.compose.stored import Stored
from knarr.kits.objects import Object

#: A label, because `rollout undo` replaces annotations, and the hash, because it renumbers revisions.
WORKING_TEMPLATE: Final = "knarr.dev/working-template"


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
        for each in owned_by(deployment, replica_sets):
            if _hash_of(each) == working and each is not current_replica_set(deployment, replica_sets):
                flags = f"--to-revision={revision_of(each)} -n {stored.namespace}"
                commands.append(f"knarr rollout undo {reference_to(deployment)} {flags}")
    return commands
