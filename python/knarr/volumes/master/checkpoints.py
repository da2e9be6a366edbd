"""A task's checkpoint: what the next runner must know to continue. Each operation has its own record.

A plan is stored as one flat JSON object, which masters of other releases also read and write. A field at its default
is left out, so neither the name nor the default of a field may ever change.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, Any, Final, Self

from knarr.client.protocol import Object

if TYPE_CHECKING:
    from knarr.volumes.master.documents import Answer, Reservation, SavedLineage, SavedSource


@dataclass(kw_only=True)
class _Record:
    unknown: dict[str, object] = field(default_factory=dict)  # The keys of other releases, which are written back.

    @classmethod
    def parse(cls, saved: Mapping[str, Any]) -> Self:
        names = cls._stored_names()
        known = {key: value for key, value in saved.items() if key in names}
        unknown = {key: value for key, value in saved.items() if key not in names}
        return cls(**known, unknown=unknown)

    def saved(self) -> dict[str, object]:
        defaults = type(self)()
        changed = [name for name in self._stored_names() if getattr(self, name) != getattr(defaults, name)]
        return self.unknown | {name: getattr(self, name) for name in changed}

    @classmethod
    def _stored_names(cls) -> list[str]:
        return [each.name for each in fields(cls) if each.name != "unknown"]


@dataclass(kw_only=True)
class Checkpoint(_Record):
    """What the runner, the command and other tasks read, whatever the operation is."""

    group: str | None = None  # the id of the group of masters that began the task
    failure: list[str] = field(default_factory=list)  # the message and the hint, while the task is being undone
    must_finish: bool = False  # The task can no longer be undone.
    answer: Answer | None = None  # set if the task has ended with a `Question`
    reservation: Reservation | None = None  # the disk space that the task is about to fill

    @property
    def is_cancellable(self) -> bool:
        return not self.must_finish


@dataclass(kw_only=True)
class BackupCheckpoint(Checkpoint):
    done: list[str] = field(default_factory=list)  # the claims that have been tried, including those that failed
    failures: dict[str, list[str]] = field(default_factory=dict)  # the message and the hint, by claim


@dataclass(kw_only=True)
class DiscardCheckpoint(Checkpoint):
    is_checked: bool = False  # whether the directory was checked to have no claim


@dataclass(kw_only=True)
class MoveCheckpoint(Checkpoint):
    """The keys of each dict are the names of the volumes."""

    old_node: str = ""  # empty until the move is prepared
    claims: dict[str, str] = field(default_factory=dict)
    is_checked: bool = False  # whether the new node was checked to have room for the first copy
    # The token of the hold on each volume of the old node. None until the final copy has ended.
    tokens: dict[str, str] | None = None
    volumes: dict[str, Object] = field(default_factory=dict)  # the PersistentVolumes to publish
    lineages: dict[str, SavedLineage] = field(default_factory=dict)
    is_taking_back: bool = False


@dataclass(kw_only=True)
class ClaimCheckpoint(_Record):
    """One claim of a restore."""

    source: SavedSource | None = None  # None until the restore is prepared
    new_name: str = ""  # the name of the new volume, if the claim has none
    target: str = ""  # the id of the target that had the backup
    is_copied: bool = False
    volume: Object | None = None  # the PersistentVolume to publish
    old_node: str = ""  # empty if the claim had no volume, or if that volume's node is lost
    is_installed: bool = False
    is_retired: bool = False


@dataclass(kw_only=True)
class RestoreCheckpoint(Checkpoint, ClaimCheckpoint):
    """The checkpoint of a restore.

    It is also the first claim's plan, because a task that 0.5 has stored has only one claim, with its fields at the
    top level.
    """

    node: str = ""
    others: list[ClaimCheckpoint] = field(default_factory=list)  # the claims after the first
    forfeited: list[str] = field(default_factory=list)  # the claims whose replaced data the bin will not keep
    is_committed: bool = False  # A restore of several claims has begun to move old directories into the bin.
    is_checked: bool = False  # as in `DiscardCheckpoint`, for a source directory that is left on another node

    @property
    def is_cancellable(self) -> bool:
        return super().is_cancellable and not self.is_committed

    @classmethod
    def parse(cls, saved: Mapping[str, Any]) -> Self:
        others = [ClaimCheckpoint.parse(each) for each in saved.get("others", ())]
        return super().parse({**saved, "others": others})

    def saved(self) -> dict[str, object]:
        saved = super().saved()
        if self.others:
            saved["others"] = [each.saved() for each in self.others]
        return saved


_CHECKPOINTS: Final[Mapping[str, type[Checkpoint]]] = {
    "backup": BackupCheckpoint,
    "discard": DiscardCheckpoint,
    "move": MoveCheckpoint,
    "restore": RestoreCheckpoint,
}


def parse_checkpoint(operation: str, saved: Mapping[str, object]) -> Checkpoint:
    return _CHECKPOINTS.get(operation, Checkpoint).parse(saved)
