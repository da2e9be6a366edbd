"""What a master remembers of its backups, in `backups.json`, and when the next one is due.

While `snapshot-dir` is unusable, backups go into the data directory. These fallback backups have a separate state.
"""

import dataclasses
import json
import os
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypedDict

from knarr.cluster.api import masters
from knarr.cluster.config import Config, write_private
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_settings
from knarr.kits.system.presence import exists, glob
from knarr.settings.parsing import parse_schedule

if TYPE_CHECKING:

    class _SavedState(TypedDict):
        """A `BackupState` as JSON."""

        backups: list[tuple[str, int, float]]
        pending: tuple[str, int, float] | None
        error: str
        hint: str
        failed: float


INITIAL_DELAY_SECONDS: Final = 600
"""The minimum delay from a start to the first backup, because a starting cluster is busy."""
STAGGER_SECONDS: Final = 300
"""The time from one master's backup to the next master's, unless the schedule is too tight for that."""
RETRY_SECONDS: Final = 300
OVERDUE_SECONDS: Final = 3600
DISK_MARKER: Final = ".knarr-backups"
"""This file in `snapshot-dir` tells a mounted disk from its empty mount point."""


class Backup(NamedTuple):
    path: str  # A file or an s3:// URL.
    size: int
    taken: float  # In seconds since the epoch.


@dataclass(frozen=True, slots=True)
class BackupState:
    # The verified backups, oldest first. Retention deletes only files that are listed here.
    backups: tuple[Backup, ...] = ()
    pending: Backup | None = None  # The backup in progress. A file's size is 0 until it is verified.
    error: str = ""  # Why the last attempt failed, if it did.
    hint: str = ""
    failed: float = 0  # The time of that failure.

    @property
    def succeeded(self) -> float | None:
        return self.backups[-1].taken if self.backups else None


def _file(config: Config, fallback: bool) -> Path:
    return config.paths.fallback_state if fallback else config.paths.backup_state


def read(config: Config, fallback: bool = False) -> BackupState:
    """Load the backup state. A lost or damaged file gives an empty state, so earlier backups are never deleted."""
    try:
        saved: _SavedState = json.loads(_file(config, fallback).read_bytes())
        backups = tuple(Backup(str(path), int(size), float(taken)) for path, size, taken in saved["backups"])
        pending = Backup(*saved["pending"]) if saved["pending"] else None
        return BackupState(backups, pending, saved["error"], saved["hint"], float(saved["failed"]))
    except OSError, ValueError, KeyError, TypeError:
        return BackupState()


def write(config: Config, state: BackupState, fallback: bool = False) -> None:
    """Save the state. Raises OSError."""
    write_private(_file(config, fallback), json.dumps(dataclasses.asdict(state), indent=1).encode())


def move(source: Path, target: Path) -> None:
    """Move the state files from `source` to `target`, overwriting existing ones. Raises OSError."""
    for file in (Paths(source).backup_state, Paths(source).fallback_state):
        if exists(file):
            shutil.move(file, target / file.name)


def newest_path(config: Config) -> str | None:
    """The path or URL of this master's last backup, for hints. Only files in the data directory are checked for
    existence, because any other place may not respond."""
    recorded = (*read(config).backups, *read(config, fallback=True).backups)
    for each in reversed(sorted(recorded, key=lambda each: each.taken)):
        if not Path(each.path).is_relative_to(config.data_dir) or os.path.exists(each.path):
            return each.path
    return max(map(str, glob(config.paths.backups, f"knarr-{config.node_name[:180]}-[0-9]*Z*.tar*")), default=None)


def is_intact(backup: Backup) -> bool:
    """Whether the backup's file exists and has the recorded size."""
    try:
        return os.lstat(backup.path).st_size == backup.size
    except FileNotFoundError:
        return False


def require_mounted_disk(config: Config, state: BackupState) -> None:
    """Check that the disk of `snapshot-dir` is mounted.

    Raises Refusal if the recorded backups and the marker file are all gone from that directory. Raises OSError.
    """
    directory = backup_settings.directory(config)
    marker = directory / DISK_MARKER
    recorded = [each for each in state.backups if Path(each.path).parent == directory]
    if directory != config.paths.backups and recorded and not exists(marker) and not any(map(is_intact, recorded)):
        hint = f"mount it. If it is a new disk, create that directory and run `touch {shlex.quote(str(marker))}`"
        raise Refusal(f"the disk of {directory} (snapshot-dir) is not mounted, or was replaced", hint)


def last_in_target(config: Config, state: BackupState) -> Backup | None:
    """The last backup, unless `snapshot-dir` has changed since."""
    last = state.backups[-1] if state.backups else None
    return last if last and os.path.dirname(last.path) == backup_settings.target(config) else None


def next_backup_time(config: Config, state: BackupState, started: float, now: float, is_missing: bool = False) -> float:
    """When the next backup is due. A missed backup is made up for.

    started: the server's start time. is_missing: whether `snapshot-dir` lacks the last backup.
    """
    schedule = parse_schedule(config.snapshot_schedule_cron)

    def after(instant: float) -> float:
        return schedule.after(int(instant)) or float(1 << 40)

    interval = after(after(started)) - after(started)
    delay = _stagger_seconds(config, interval)
    earliest = started + min(INITIAL_DELAY_SECONDS, interval) + delay
    if state.succeeded is None or state.succeeded > now:  # A success in the future means that the clock was set back.
        return earliest
    # Retry soon after any failure, even if it was a backup that the user started.
    retry = state.failed + RETRY_SECONDS if state.error else float("inf")
    if is_missing and not state.error:
        retry = state.succeeded + RETRY_SECONDS
    return max(earliest, min(after(state.succeeded - delay) + delay, retry))


def _stagger_seconds(config: Config, interval: float) -> float:
    """How long after the scheduled time this master begins. The masters take turns in the order of their addresses."""
    own = masters.own_address(config)
    addresses = sorted({own, *masters.known_addresses(config)})
    return addresses.index(own) * min(STAGGER_SECONDS, interval // len(addresses))


def is_overdue(config: Config, state: BackupState, started: float, now: float) -> bool:
    return now > next_backup_time(config, state, started, now) + OVERDUE_SECONDS
