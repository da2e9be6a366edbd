"""The state of the backups of bound local volumes, as `status`, `why`, the dashboard and the metrics show it."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from knarr._core import View
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.conventions import backups as volume_backups
from knarr.volumes.conventions.backups import BackupInterval, BackupResult, Verdict

PAGE_SIZE: Final = 1000
WORST_FIRST: Final[tuple[Verdict, ...]] = ("failing", "overdue", "none", "good", "excluded")

_ANNOTATIONS: Final = (
    volume_backups.PROVISIONED_BY[0],
    volume_backups.RESULT_ANNOTATION,
    volume_backups.DUE_ANNOTATION,
    volume_backups.INTERVAL_ANNOTATION,
)
_FIELDS: Final = (
    "status.phase",
    "spec.claimRef.namespace",
    "spec.claimRef.name",
    "spec.nodeAffinity",
    *(f"metadata.annotations['{name}']" for name in _ANNOTATIONS),
)
_METHODS: Final = {
    "unchanged": "no file changed during the backup",
    "frozen": "pods frozen",
    "hook": "after a hook",
    "live": "files changed during the backup, so a database may not open",
}


@dataclass(frozen=True, slots=True)
class VolumeBackupState:
    """One volume. Times are in Unix seconds."""

    namespace: str
    claim: str
    volume: str
    host: str
    verdict: Verdict
    result: BackupResult
    made: float  # when the newest backup was made; 0 if there is none
    due: float  # when the next backup is due; 0 if none is scheduled
    interval: BackupInterval

    @property
    def is_faulty(self) -> bool:
        return self.verdict in ("failing", "overdue")

    @property
    def method(self) -> str:
        """How the newest backup was made, in words; "" if that is not known."""
        return _METHODS.get(self.result.consistency, self.result.consistency)

    def urgency(self) -> tuple[int, float, str, str]:
        """A sort key that puts faults first, then the oldest backups."""
        return WORST_FIRST.index(self.verdict), self.made, self.namespace, self.claim

    def age(self, now: float) -> str:
        return duration(max(now - self.made, 0))  # The master that made the backup may have a fast clock.

    def describe_newest(self, now: float) -> str:
        """The newest backup in words, such as `backed up 3h ago (pods frozen)`, or `no backup`."""
        if not self.made:
            return "no backup"
        every = f", every {duration(self.interval.seconds)}" if self.interval.seconds else ""
        return f"backed up {self.age(now)} ago" + (f" ({self.method})" if self.method else "") + every


def state_of(volume: Mapping[str, Any], now: float) -> VolumeBackupState | None:
    """The state of a PersistentVolume; None unless it is local and bound."""
    claim = volume["spec"].get("claimRef")
    if not claim or (volume.get("status") or {}).get("phase") != "Bound" or not volume_backups.is_local_path(volume):
        return None
    result = BackupResult.of(volume)
    return VolumeBackupState(
        namespace=claim.get("namespace") or "",
        claim=claim.get("name") or "",
        volume=volume["metadata"]["name"],
        host=volume_backups.host_of(volume),
        verdict=volume_backups.verdict(volume, now),
        result=result,
        made=seconds_or_zero(result.time),
        due=volume_backups.due_time(volume),
        interval=BackupInterval.of(volume),
    )


def read_page(text: bytes, now: float) -> tuple[list[VolumeBackupState], str]:
    """Parse one page of a PersistentVolume list. Returns the backup states and the page's continue token.

    The Rust core extracts only the needed fields, because decoding whole objects takes much more time and memory.
    """
    view = View(_FIELDS)
    view.begin()
    version, token = view.page(text)
    view.finish(version)
    states = []
    for _, name, _uid, _revision, phase, namespace, claim, affinity, *values in view.lens(tuple, _FIELDS).all():
        annotations = {key: value for key, value in zip(_ANNOTATIONS, values, strict=True) if value}
        volume = {
            "metadata": {"name": name, "annotations": annotations},
            "spec": {"claimRef": claim and {"namespace": namespace, "name": claim}, "nodeAffinity": affinity},
            "status": {"phase": phase},
        }
        if state := state_of(volume, now):
            states.append(state)
    return states, token
