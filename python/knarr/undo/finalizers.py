"""Finds what an operator deleted while it finalized an object. Pure.

Nothing links these objects to the finalized one. But the operator deleted them between the object's deletionTimestamp
and the removal of its finalizer.
"""

from collections.abc import Container, Iterable, Iterator
from typing import Final, NamedTuple

from knarr.client.history import Change
from knarr.client.protocol import Object
from knarr.kits.objects import annotations_of, at, controller_uid, is_terminating, labels_of, uid_of
from knarr.kits.text.timestamps import seconds_or_zero

_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
#: These finalizers are ignored, because the cluster's own controllers handle them. Those controllers delete only
#: dependents, or the contents of a namespace or CRD.
_OWN_FINALIZERS: Final = ("foregroundDeletion", "orphan", "kubernetes", "customresourcecleanup.apiextensions.k8s.io")
_OWN_DOMAINS: Final = (".kubernetes.io", ".knarr.dev")


class Finalization(NamedTuple):
    """The time in which an operator worked on one deletion."""

    after: int  # the revision at which the deletion began, or 0 if that is not known
    removal: Change  # the change that removed the operator's finalizer

    @property
    def uid(self) -> str:
        return uid_of(self.removal.before)

    @property
    def seconds(self) -> float:
        """When the deletion began. A pod's deletionTimestamp includes its grace period, so that is subtracted."""
        metadata = at(self.removal.before, "metadata")
        return seconds_or_zero(metadata["deletionTimestamp"]) - float(metadata.get("deletionGracePeriodSeconds") or 0)

    def covers(self, deletion: Change) -> bool:
        removal = self.removal
        if not self.after < deletion.revision < removal.revision or deletion.time.timestamp() < self.seconds:
            return False
        is_account = deletion.user.startswith(_ACCOUNT_PREFIX)
        is_same_program = deletion.program == removal.program
        if deletion.user == removal.user:
            return is_account or is_same_program
        # Accept a deletion by another user if the program is the same, because Flux uses a tenant's ServiceAccount to
        # delete objects. Many operators share one program name, so the deleted object must also mention the finalized
        # object.
        return is_account and is_same_program and self.is_mentioned_in(deletion)

    def is_mentioned_in(self, deletion: Change) -> bool:
        """Whether a label or an annotation of the deleted object has the name of the finalized one."""
        values = (*labels_of(deletion.before).values(), *annotations_of(deletion.before).values())
        return any(value.partition(":")[0] == self.removal.name for value in values)  # Argo CD appends to the name.


def find_finalizations(changes: Iterable[Change]) -> list[Finalization]:
    """Find the finalizations in these changes, which are given oldest first."""
    beginnings: dict[str, int] = {}
    found = []
    for change in changes:
        if not is_terminating(change.before):
            if is_terminating(change.after):
                beginnings[uid_of(change.after)] = change.revision
        elif _foreign_finalizers(change.before) - _foreign_finalizers(change.after) and _is_by_operator(change):
            found.append(Finalization(beginnings.get(uid_of(change.before), 0), change))
    return found


def finalizer_deletions(
    finalizations: list[Finalization], deletions: Iterable[Change], gone: Container[str]
) -> Iterator[Change]:
    """The deletions that operators made while they finalized the objects whose uids are in `gone`."""
    users = {each.removal.user for each in finalizations if each.uid in gone}
    for deletion in deletions:
        is_possible = deletion.user in users or (users and deletion.user.startswith(_ACCOUNT_PREFIX))
        if not is_possible or uid_of(deletion.before) in gone:
            continue
        covering = [each for each in finalizations if each.covers(deletion)]
        # The operator may finalize several objects at once, so prefer those that the deleted object mentions.
        named = [each for each in covering if each.is_mentioned_in(deletion)]
        owner = controller_uid(deletion.before or {})
        if any(each.uid in gone for each in named or covering) and (not owner or owner in gone):
            yield deletion


def _foreign_finalizers(item: Object | None) -> set[str]:
    names = at(item, "metadata", "finalizers") or ()
    return {
        name for name in names if name not in _OWN_FINALIZERS and not f".{name}".split("/")[0].endswith(_OWN_DOMAINS)
    }


def _is_by_operator(change: Change) -> bool:
    """Whether an operator made a change.

    People do not count, because someone who removes a finalizer by hand may have deleted unrelated objects meanwhile.
    """
    return change.user.startswith(_ACCOUNT_PREFIX) or (bool(change.user) and not change.command)
