"""The bin: the directories of deleted and replaced volumes, which stay on their disk for some days.

    VOLUMES/.bin/NAMESPACE_CLAIM_TIME_REASON_ID    an entry: the volume's directory under a new name
    VOLUMES/.bin/ID.json                           the volume's last record; the key `volume` has the volume's name

An entry changes its state by a rename, so the change is atomic and needs no free space. A restore or a move also
builds its copy here, so an abandoned copy expires like any other entry. Everything here blocks.
"""

import json
import logging
import os
import re
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

from knarr.kits import tree
from knarr.kits.system.paths import sync_directory, write_atomic

log = logging.getLogger(__name__)

BIN_DIRECTORY: Final = ".bin"
CLAIM_CHARACTERS_MAX: Final = 200  # A file name has at most 255 bytes.
_TIME_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(r"([^_]*)_([^_]*)_(\d{8}T\d{6}Z)_([a-z]+)_([0-9a-f]{8})")
_RECORD_NAME: Final = re.compile(r"\.?([0-9a-f]{8})\.json(\..+)?")  # a record, or its temporary file

BinKey = Literal["claim", "volume"]
Reason = Literal["deleted", "replaced", "moved", "discarded", "copy", "purging"]
"""Why an entry exists. Only the first four hold a whole volume: a `copy` is still being made, or was abandoned."""


@dataclass(frozen=True, slots=True)
class BinEntry:
    path: Path
    id: str
    claim: str  # NAMESPACE/NAME, or "" if the claim is unknown
    time: float
    reason: str
    # The volume's last record, with the remaining fields of a `Record`. Empty if the disk was too full to save it.
    record: Mapping[BinKey, str]

    @property
    def namespace(self) -> str:
        return self.claim.partition("/")[0]

    @property
    def is_whole(self) -> bool:
        return self.reason not in ("copy", "purging")


def new_entry_id() -> str:
    return os.urandom(4).hex()


class Bin:
    """The bins of a node. parents: the directories that have volumes. on_change: called from any thread."""

    def __init__(self, parents: Callable[[], Iterable[Path]], on_change: Callable[[], object]) -> None:
        self._parents, self._on_change = parents, on_change

    def entries(self) -> list[BinEntry]:
        """All entries, oldest first."""
        found: list[BinEntry] = []
        for directory in self._directories():
            with suppress(FileNotFoundError, NotADirectoryError):
                found += filter(None, (_read_entry(directory / name) for name in os.listdir(directory)))
        return sorted(found, key=lambda entry: (entry.time, _change_time(entry.path)))

    def find(self, entry_id: str) -> BinEntry | None:
        return next((entry for entry in self.entries() if entry.id == entry_id), None)

    def add(self, directory: Path, entry_id: str, reason: Reason, record: Mapping[BinKey, str]) -> None:
        """Move a volume's directory into the bin, which is in the same parent directory. Raises OSError."""
        target = self._prepare(directory.parent, entry_id, reason, record)
        directory.rename(target)
        sync_directory(target.parent)
        sync_directory(directory.parent)
        self._on_change()

    def add_empty(self, parent: Path, entry_id: str, claim: str) -> Path:
        """Create the directory for a copy. Raises OSError."""
        target = self._prepare(parent, entry_id, "copy", {"claim": claim})
        target.mkdir(0o700)
        self._on_change()
        return target

    def take(self, entry: BinEntry, target: Path) -> None:
        """Rename an entry out of the bin. Raises OSError."""
        entry.path.rename(target)
        sync_directory(target.parent)
        sync_directory(entry.path.parent)
        _record_file(entry.path.parent, entry.id).unlink(missing_ok=True)
        self._on_change()

    def condemn(self, entry: BinEntry) -> BinEntry:
        """Mark an entry as incomplete, before its files are deleted. Raises OSError."""
        path = entry.path.with_name(_entry_name(entry.claim, entry.time, "purging", entry.id))
        entry.path.rename(path)
        sync_directory(path.parent)
        return replace(entry, path=path, reason="purging")

    def delete(self, condemned: BinEntry) -> None:
        """Delete the files of an entry that `condemn` has returned. Raises OSError."""
        _record_file(condemned.path.parent, condemned.id).unlink(missing_ok=True)
        tree.remove(condemned.path)
        self._on_change()

    def remove_stray_records(self) -> None:
        """Delete the records that a crash has left without an entry. No entry may be added meanwhile."""
        known = {entry.id for entry in self.entries()}
        for directory in self._directories():
            with suppress(OSError):
                for name in os.listdir(directory):
                    if (match := _RECORD_NAME.fullmatch(name)) and (match[1] not in known or name.startswith(".")):
                        (directory / name).unlink(missing_ok=True)

    def _directories(self) -> set[Path]:
        return {(parent / BIN_DIRECTORY).resolve() for parent in self._parents()}

    def _prepare(self, parent: Path, entry_id: str, reason: Reason, record: Mapping[BinKey, str]) -> Path:
        directory = ensure_bin(parent)
        try:
            write_atomic(_record_file(directory, entry_id), json.dumps(record).encode(), 0o600)
        except OSError as error:  # Go on without a record: the entry's name has the most important facts.
            log.warning("could not record an entry of the bin", extra={"entry": entry_id, "error": error})
        return directory / _entry_name(record.get("claim", ""), time.time(), reason, entry_id)


def ensure_bin(parent: Path) -> Path:
    """Create the bin in a directory of volumes. Call this early: a full disk makes it fail. Raises OSError."""
    directory = parent / BIN_DIRECTORY
    directory.mkdir(0o700, exist_ok=True)
    return directory


def _entry_name(claim: str, when: float, reason: Reason, entry_id: str) -> str:
    namespace, _, name = re.sub(r"[^a-z0-9./-]", "-", claim[:CLAIM_CHARACTERS_MAX]).partition("/")
    stamp = time.strftime(_TIME_FORMAT, time.gmtime(when))
    return "_".join((namespace, name.replace("/", "-"), stamp, reason, entry_id))


def _read_entry(path: Path) -> BinEntry | None:
    if (match := _NAME.fullmatch(path.name)) is None:
        return None
    namespace, name, stamp, reason, entry_id = match.groups()
    try:
        when = datetime.strptime(stamp, _TIME_FORMAT).replace(tzinfo=UTC).timestamp()
    except ValueError:
        return None
    try:
        record = dict(json.loads(_record_file(path.parent, entry_id).read_bytes()))
    except OSError, ValueError, TypeError:
        record = {}
    claim = record.get("claim") or (f"{namespace}/{name}" if name else "")
    return BinEntry(path, entry_id, str(claim), when, reason, record)


def _change_time(path: Path) -> int:
    try:
        return path.lstat().st_ctime_ns
    except FileNotFoundError:
        return 0


def _record_file(directory: Path, entry_id: str) -> Path:
    return directory / f"{entry_id}.json"
