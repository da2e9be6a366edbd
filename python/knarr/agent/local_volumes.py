"""The directories of a node's `local-path` volumes: where they are, and which ones the node has had.

    DIR/volumes/NAME, VOLUMES-DIR/NAME    a volume. It is created once, and found by its name
    DIR/volumes/.knarr-disk, ...          a random id, which tells a mounted disk from its empty mount point
    DIR/volume-records/NAME.json          a `Record`. It is apart from the volumes, so it outlasts their disk
    DIR/volume-records/volumes-dir        the last VOLUMES-DIR that got an id

Knows nothing of the API, so `knarr reset` can use it on a stopped host. Everything here blocks.
"""

from __future__ import annotations

import json
import logging
import os
import shlex
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

from knarr.kits import tree
from knarr.kits.system.paths import make_directory, sync_directory, write_atomic

log = logging.getLogger(__name__)

DEFAULT_DIRECTORY = "volumes"
RECORDS_DIRECTORY = "volume-records"
DISK_ID = ".knarr-disk"


class VolumeUnavailable(OSError):
    """A local volume cannot be used. The message has the cause and the fix; `knarr why` looks for "; to fix: "."""

    def __init__(self, name: str, cause: str, cure: str) -> None:
        super().__init__(f'local volume "{name}": {cause}; to fix: {cure}')


@dataclass(frozen=True, slots=True)
class Record:
    """A volume as of its last mount. Unknown values are ""."""

    directory: str = ""  # the volume's parent, or "" for the default, which moves with the data directory
    disk: str = ""  # the disk id in that directory
    claim: str = ""  # NAMESPACE/NAME
    size: str = ""
    policy: str = ""

    @classmethod
    def of(cls, spec: Mapping[str, Any]) -> Record:
        """Build a record from a PersistentVolume's spec."""
        claim = spec.get("claimRef") or {}
        return cls(
            claim=f"{claim.get('namespace', '')}/{claim['name']}" if claim.get("name") else "",
            size=(spec.get("capacity") or {}).get("storage", ""),
            policy=spec.get("persistentVolumeReclaimPolicy", ""),
        )


class LocalVolumes:
    """A node's volumes. New ones go into `directory`. `on_change` is called from any thread when `names` changes."""

    def __init__(
        self,
        data_dir: Path,
        directory: Path | None = None,
        default_name: str = DEFAULT_DIRECTORY,
        on_change: Callable[[], object] = lambda: None,
    ) -> None:
        self.default = data_dir.resolve() / default_name
        self.records = data_dir.resolve() / RECORDS_DIRECTORY
        self.directory = self.default if directory is None or directory == data_dir / default_name else directory
        self._on_change = on_change
        self._lock = threading.Lock()

    def names(self) -> list[str]:
        """List the recorded volumes, including those whose directory is missing."""
        return sorted(file.stem for file in self.records.glob("*.json"))

    def record(self, name: str) -> Record | None:
        """Read a volume's record, or None. A damaged file gives an empty record, since the volume did exist."""
        try:
            saved = json.loads(self._record_file(name).read_bytes())
            return Record(**{each.name: str(saved.get(each.name, "")) for each in fields(Record)})
        except (FileNotFoundError, NotADirectoryError):
            return None
        except (OSError, ValueError, AttributeError):
            return Record()

    def expected(self, name: str) -> Path:
        """Where a volume was last seen, or would be created."""
        record = self.record(name)
        return (self.directory if record is None else Path(record.directory or self.default)) / name

    def copies(self, name: str) -> list[Path]:
        """The directories with this volume's name. There are several if somebody has copied it."""
        found: list[Path] = []
        for path in self._candidate_paths(name):
            if path.is_dir() and not any(map(path.samefile, found)):
                found.append(path)
        return found

    def owns(self, path: Path) -> bool:
        """Whether this path is directly in a directory for volumes."""
        return path.name != ".." and path.parent in (self.default, self.default.resolve(), self.directory.resolve())

    def scan(self) -> None:
        """At startup, record the volumes that an earlier release has created, and those that were moved. Unknown
        entries of VOLUMES-DIR are left alone, because they may be somebody else's. Raises OSError."""
        with self._lock:
            if self.directory != self.default and not self._is_disk_absent():
                self._register_volumes_dir()
            for name in {*self.names(), *(path.name for path in self.default.glob("pvc-*"))}:
                if len(copies := self.copies(name)) == 1:
                    self._save_record(copies[0], self.record(name) or Record())

    def open(self, provisioned: Path, details: Record, was_created: bool) -> Path:
        """The directory of a volume, which is created if it never existed. provisioned: its path according to the API.
        was_created: whether the cluster knows that it existed. Raises OSError."""
        name = provisioned.name
        with self._lock:
            is_recorded = self.record(name) is not None
            path = self._find_unique_directory(name)
            if path is None and not is_recorded and provisioned.is_dir():
                path = provisioned  # Use the original path: the host has rejoined with different directories.
            if path is None and (is_recorded or was_created):
                raise self._missing_error(name, provisioned)
            if path is None:
                path = self._create(name)
                self._save_record(path, details)
                return path
            try:
                self._save_record(path, details)
            except OSError as error:  # A full disk must not keep a pod from its existing data.
                log.warning("could not record a volume", extra={"volume": name, "error": error})
            return path

    def remove(self, name: str) -> None:
        """Delete a volume and its record. Raises OSError, also if its data may be on a disk that is absent."""
        with self._lock:
            path, record = self._find_unique_directory(name), self.record(name)
            if path is not None and record is not None:
                with suppress(OSError):  # The next attempt needs the record if this one is interrupted.
                    self._save_record(path, record)
        if path is not None:
            tree.remove(path)
        elif not self._is_really_deleted(name, record):
            cause = f"the disk of {self.expected(name).parent} is not mounted, or was replaced"
            retain = f"""knarr patch pv {name} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"""
            cure = f"mount it; if it is lost for good, run `{retain}` and `knarr delete pv {name}`"
            raise VolumeUnavailable(name, cause, cure)
        if record is not None:
            self.forget(name)

    def forget(self, name: str) -> None:
        self._record_file(name).unlink(missing_ok=True)
        self._on_change()

    def _record_file(self, name: str) -> Path:
        return self.records / f"{name}.json"

    def _candidate_paths(self, name: str) -> list[Path]:
        return [self.expected(name), self.directory / name, self.default / name]

    def _find_unique_directory(self, name: str) -> Path | None:
        copies = self.copies(name)
        if len(copies) > 1:
            cause = f"it exists twice, as {copies[0]} and as {copies[1]}"
            raise VolumeUnavailable(name, cause, "rename the copy that is not to be used")
        return copies[0] if copies else None

    def _missing_error(self, name: str, provisioned: Path) -> VolumeUnavailable:
        path = self.expected(name)
        origin = "" if path == provisioned else f" (it was provisioned as {provisioned})"
        return VolumeUnavailable(
            name,
            f"its directory {path} is missing{origin}. It was used before, so it is not created again",
            "on that node, mount its disk, or move or restore the directory to that path; the pod then starts by"
            f" itself. Only if the data is lost for good, start empty with `mkdir -p -m 777 {shlex.quote(str(path))}`",
        )

    def _is_really_deleted(self, name: str, record: Record | None) -> bool:
        """Whether a missing volume is really deleted, and not on an unmounted disk."""
        if record is None:
            return not self._is_disk_absent()
        return bool(record.disk) and any(
            _read_text_or_empty(path.with_name(DISK_ID)) == record.disk for path in self._candidate_paths(name)
        )

    def _is_disk_absent(self) -> bool:
        """Whether VOLUMES-DIR does not exist, or has lost its id."""
        if self.directory == self.default:
            return False
        had_id = _read_text_or_empty(self.records / "volumes-dir") == str(self.directory)
        return not ((self.directory / DISK_ID).exists() if had_id else self.directory.is_dir())

    def _register_volumes_dir(self) -> None:
        _ensure_disk_id(self.directory)
        if _read_text_or_empty(self.records / "volumes-dir") != str(self.directory):
            make_directory(self.records, 0o700)
            write_atomic(self.records / "volumes-dir", bytes(self.directory), 0o600)

    def _create(self, name: str) -> Path:
        if self._is_disk_absent():
            marker = shlex.quote(str(self.directory / DISK_ID))
            cause = f"the disk of {self.directory} (volumes-dir) is not mounted, or was replaced"
            cure = f"on that node, mount it. If it is a new disk, create that directory and run `touch {marker}`"
            raise VolumeUnavailable(name, cause, cure)
        if self.directory == self.default:
            make_directory(self.default)
        else:
            self._register_volumes_dir()
        # Every user may write to it. The fsync keeps that mode across a power cut.
        with tree.open_directory(self.directory.resolve(), [name], 0o777) as created:
            os.fsync(created)
        sync_directory(self.directory)
        return self.directory / name

    def _save_record(self, path: Path, details: Record) -> None:
        directory = "" if path.parent == self.default else str(path.parent)
        record = replace(details, directory=directory, disk=_ensure_disk_id(path.parent))
        if record != self.record(path.name):
            make_directory(self.records, 0o700)
            write_atomic(self._record_file(path.name), json.dumps(asdict(record)).encode(), 0o600)
            self._on_change()


def _ensure_disk_id(directory: Path) -> str:
    """Return the disk id of a volumes directory, creating the id if it is missing."""
    if not (found := _read_text_or_empty(directory / DISK_ID)):
        found = os.urandom(8).hex()
        write_atomic(directory / DISK_ID, found.encode())
    return found


def _read_text_or_empty(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return ""
