"""The directories of a node's `local-path` volumes: where they are, and which ones the node has had.

    DIR/volumes/NAME, VOLUMES-DIR/NAME    a volume. It is created once, and found by its name
    DIR/volumes/.knarr-disk, ...          a random id, which tells a mounted disk from its empty mount point
    DIR/volumes/.bin, ...                 deleted and replaced volumes; see volume_bin.py
    VOLUMES-DIR/.records                  see record_copies.py
    DIR/volume-records/NAME.json          a `Record`. Kept separately, it survives the loss of the volume's disk
    DIR/volume-records/volumes-dir        the last VOLUMES-DIR that got an id
    DIR/volume-records/bins               each VOLUMES-DIR in which a bin was created, one per line

Knows nothing of the API, so `knarr reset` can use it on a stopped host. Everything here blocks.
"""

import fcntl
import json
import logging
import os
import shlex
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

from knarr.conventions.pod_causes import PodCause, VolumeReport, volume_message
from knarr.kits import tree
from knarr.kits.system.paths import make_directory, short_id, sync_directory, write_atomic
from knarr.kits.system.presence import exists, glob, is_dir
from knarr.kits.text.quantity import quantity, whole_value
from knarr.kits.text.timestamps import format_time
from knarr.volumes.disk import record_copies
from knarr.volumes.disk.bin import Bin, BinEntry, Reason, ensure_bin, new_entry_id
from knarr.volumes.disk.holds import Holds

log = logging.getLogger(__name__)

DEFAULT_DIRECTORY = "volumes"
RECORDS_DIRECTORY = "volume-records"
DISK_ID = ".knarr-disk"
FS_IOC_GETVERSION = 0x80087601


class VolumeUnavailable(OSError):
    """A local volume cannot be used. The message is for the pod, and includes `problem` and `cure`."""

    def __init__(self, name: str, cause: str, cure: str, code: PodCause = PodCause.VOLUME_UNAVAILABLE) -> None:
        super().__init__(volume_message(VolumeReport(code, name, cause), cure))
        self.problem = f'local volume "{name}": {cause}'
        self.cure = cure


@dataclass(frozen=True, slots=True)
class Record:
    """A volume as of its last mount. Unknown values are ""."""

    directory: str = ""  # the volume's parent, or "" for the default, which moves with the data directory
    disk: str = ""  # the disk id in that directory
    claim: str = ""  # NAMESPACE/NAME
    size: str = ""
    policy: str = ""
    storage_class: str = ""
    access_modes: str = ""  # separated by commas
    claim_uid: str = ""
    metadata: str = ""  # the claim's labels and annotations; see claim_metadata.py
    is_reused: str = ""  # "true" once a second claim has mounted the volume
    exceeded: str = ""  # the requested size that an Event has reported as exceeded
    mounted_inode: str = ""  # the inode of the directory that was last mounted into a container
    mounted_since: str = ""  # when that directory replaced an earlier directory, in RFC 3339
    # The UID of the last pod that mounted the volume. If the pod has only one claim, an existing value is kept.
    pod_uid: str = ""
    pod_claims: str = ""  # the names of that pod's claims, separated by commas
    # A restore or a move sets the remaining fields. They are about the directory that has this `inode`.
    inode: str = ""
    origin: str = ""  # see `Lineage`
    series: str = ""
    installed_by: str = ""  # the id of the task

    @property
    def size_bytes(self) -> int:
        """The claim's request, or 0 if it is unknown."""
        try:
            return whole_value(quantity(self.size))
        except ValueError:
            return 0

    def with_history_of(self, earlier: Record) -> Record:
        """Copy from `earlier` the fields that cannot be read from a PersistentVolume."""
        return replace(
            self if "," in self.pod_claims or not earlier.pod_claims else self.with_pod_of(earlier),
            is_reused=earlier.is_reused,
            exceeded=earlier.exceeded,
            mounted_inode=earlier.mounted_inode,
            mounted_since=earlier.mounted_since,
            inode=earlier.inode,
            origin=earlier.origin,
            series=earlier.series,
            installed_by=earlier.installed_by,
        )

    def with_pod_of(self, other: Record) -> Record:
        return replace(self, pod_uid=other.pod_uid, pod_claims=other.pod_claims)

    def used_by(self, pod: Mapping[str, Any]) -> Record:
        """Record the pod and all its claims. A restore needs to know which claims belong together, and the pod may be
        long gone by then."""
        sources = (each.get("persistentVolumeClaim") for each in pod["spec"].get("volumes") or ())
        names = sorted({each["claimName"] for each in sources if each})
        return replace(self, pod_uid=pod["metadata"]["uid"], pod_claims=",".join(names))

    def mounting(self, directory: Path) -> Record:
        """Record the directory that is about to be mounted into a container. Raises OSError."""
        inode = inode_of(directory)
        since = self.mounted_since if self.mounted_inode in ("", inode) else format_time(time.time())
        return replace(self, mounted_inode=inode, mounted_since=since)

    @classmethod
    def parse(cls, saved: Mapping[Any, object]) -> Record:
        return cls(**{each.name: str(saved.get(each.name, "")) for each in fields(cls)})

    @classmethod
    def of(cls, spec: Mapping[str, Any]) -> Record:
        """Build a record from a PersistentVolume's spec."""
        claim = spec.get("claimRef") or {}
        return cls(
            claim=f"{claim.get('namespace', '')}/{claim['name']}" if claim.get("name") else "",
            claim_uid=claim.get("uid", ""),
            size=(spec.get("capacity") or {}).get("storage", ""),
            policy=spec.get("persistentVolumeReclaimPolicy", ""),
            storage_class=spec.get("storageClassName", ""),
            access_modes=",".join(spec.get("accessModes") or ()),
        )


@dataclass(frozen=True, slots=True)
class Lineage:
    """Distinguishes a claim's data from unrelated data that once had the same name. A new, empty directory gets a new
    `origin` and `series`, even at the path of an earlier directory."""

    origin: str  # A move and a restore keep the origin.
    series: str  # Only a move keeps the series. A new backup can make older backups expire only within its series.

    @classmethod
    def of(cls, directory: Path, record: Record) -> Lineage:
        """Return the lineage of a volume's directory. Raises OSError."""
        inode = inode_of(directory)
        own = short_id(record.disk, inode)
        return cls(record.origin or own, record.series or own) if record.inode == inode else cls(own, own)


class LocalVolumes:
    """A node's volumes. New ones go into `directory`. `on_change` is called from any thread when `names` or the bin
    changes."""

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
        self.bin = Bin(self._parents, on_change)
        self.holds = Holds()
        self._purging: set[str] = set()  # the ids of the entries that a thread is deleting
        self._purge_ended = threading.Condition(self._lock)

    def names(self) -> list[str]:
        """List the recorded volumes, including those whose directory is missing."""
        return sorted(file.stem for file in glob(self.records, "*.json"))

    def record(self, name: str) -> Record | None:
        """Read a volume's record, or None. A damaged file gives an empty record, since the volume did exist."""
        try:
            return Record.parse(json.loads(self._record_file(name).read_bytes()))
        except FileNotFoundError, NotADirectoryError:
            return None
        except OSError, ValueError, AttributeError:
            return Record()

    def unrecorded(self) -> list[Path]:
        """The volume directories that have no record, in this node's data directory or in any other."""
        found = {*glob(self.default, "pvc-*"), *glob(self.directory, "pvc-*")}
        unknown = (path for path in found if is_dir(path) and self.record(path.name) is None)
        return sorted(path for path in unknown if path.parent == self.default or not record_copies.has_original(path))

    def expected(self, name: str) -> Path:
        """Where a volume was last seen, or would be created."""
        record = self.record(name)
        return (self.directory if record is None else Path(record.directory or self.default)) / name

    def copies(self, name: str) -> list[Path]:
        """The directories with this volume's name. There are several if somebody has copied it."""
        found: list[Path] = []
        for path in self._candidate_paths(name):
            if is_dir(path) and not any(map(path.samefile, found)):
                found.append(path)
        return found

    def is_deleted(self, name: str) -> bool:
        """Whether a volume's directory is gone although its disk is there."""
        return not self.copies(name) and self._is_really_deleted(name, self.record(name))

    def owns(self, path: Path) -> bool:
        """Whether this path is directly in a directory for volumes."""
        return path.name != ".." and path.parent in (self.default, self.default.resolve(), self.directory.resolve())

    def scan(self) -> None:
        """At startup, record the volumes that were moved, kept by a reset, or created by an earlier knarr version.
        Unknown entries of VOLUMES-DIR are left alone, because they may be somebody else's. Raises OSError."""
        with self._lock:
            if self.directory != self.default and not self.is_disk_absent():
                self._register_volumes_dir()
            for path in self.unrecorded():
                if saved := record_copies.read(path):
                    self._save_record(path, Record.parse(saved))
            for name in {*self.names(), *(path.name for path in glob(self.default, "pvc-*"))}:
                if len(copies := self.copies(name)) == 1:
                    self._save_record(copies[0], self.record(name) or Record())
                    with suppress(OSError):  # The disk may be full. This step is retried when the bin is needed.
                        self._prepare_bin(copies[0].parent)
            self.bin.remove_stray_records()

    def open(self, provisioned: Path, details: Record, was_created: bool) -> Path:
        """Return a volume's directory, and create it if it has never existed. Raises OSError.

        provisioned: the directory's path according to the API.
        was_created: whether the cluster knows that the directory has existed.
        """
        name = provisioned.name
        with self._lock:
            if (hold := self.holds.get(name)) is not None:
                cure = "wait; the pod then starts by itself"
                raise VolumeUnavailable(name, f"it is being {hold.purpose}", cure, PodCause.VOLUME_BUSY)
            earlier = self.record(name)
            is_recorded = earlier is not None
            if earlier is not None:
                details = details.with_history_of(earlier)
                if earlier.claim_uid not in ("", details.claim_uid):
                    details = replace(details, is_reused="true")
            path = self._find_unique_directory(name)
            if path is None and not is_recorded and is_dir(provisioned):
                path = provisioned  # Use the original path: the host has rejoined with different directories.
            if path is None and self._newest_entry(name) is not None:
                was_created = True
            if path is None and (is_recorded or was_created):
                raise self._missing_error(name, provisioned)
            if path is None:
                path = self._create(name)
                self._save_record(path, details.mounting(path))
                return path
            try:
                self._save_record(path, details.mounting(path))
            except OSError as error:  # A full disk must not keep a pod from its existing data.
                log.warning("could not record a volume", extra={"volume": name, "error": error})
            return path

    def replace_record(self, name: str, old: Record, new: Record) -> None:
        """Change a volume's record, unless somebody else has changed it. Raises OSError."""
        with self._lock:
            if self.record(name) == old:
                write_atomic(self._record_file(name), json.dumps(asdict(new)).encode(), 0o600)

    def remove(self, name: str, to_bin: bool = False) -> None:
        """Delete a volume and its record. Raises OSError on failure, or if the data may be on an absent disk."""
        with self._lock:
            path, record = self._find_unique_directory(name), self.record(name)
            if path is not None and record is not None:
                with suppress(OSError):  # If the removal is interrupted, the next attempt needs the record.
                    self._save_record(path, record)
            if path is not None and to_bin:
                self._move_to_bin(path, new_entry_id(), "deleted")
        if path is not None:
            tree.remove(path)
        elif not self._is_really_deleted(name, record):
            cause = f"the disk of {self.expected(name).parent} is not mounted, or was replaced"
            retain = f"""knarr patch pv {name} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"""
            cure = f"mount it; if it is lost for good, run `{retain}` and `knarr delete pv {name}`"
            raise VolumeUnavailable(name, cause, cure)
        if record is not None:
            self.forget(name)

    def retire(self, name: str, entry_id: str, reason: Reason) -> None:
        """Move a volume's directory into the bin, if the directory exists. The volume's record stays, so pods wait
        instead of getting a new, empty directory. Raises OSError."""
        with self._lock:
            if (path := self._find_unique_directory(name)) is not None:
                self._move_to_bin(path, entry_id, reason)

    def begin_copy(self, entry_id: str, claim: str) -> Path:
        """Create or find the bin directory where a restore or a move builds its copy of a volume. Raises OSError."""
        with self._lock:
            if (entry := self.bin.find(entry_id)) is not None and entry.reason == "copy":
                return entry.path
            self._prepare_directory(claim)
            return self.bin.add_empty(self.directory, entry_id, claim)

    def locate(self, source: str) -> Path | None:
        """The directory of the entry with this id, or of the volume with this name. Raises VolumeUnavailable."""
        entry = self.bin.find(source)
        return entry.path if entry is not None and entry.reason != "purging" else self._find_unique_directory(source)

    def install(self, source: str, name: str, details: Record, replaced_id: str) -> None:
        """Install `source` (an entry of the bin, or another volume) as the volume `name`. The previous directory of
        `name` goes into the bin as `replaced_id`. Safe to repeat after a crash at any point. Raises OSError."""
        with self._lock:
            present, entry, path = self._find_unique_directory(name), self.bin.find(source), self.locate(source)
            if path is None:
                if present is None or (self.record(name) or Record()).installed_by != details.installed_by:
                    raise FileNotFoundError(f"{source} is no longer on this node")
            else:
                parent = path.parent if entry is None else self._parent_of_bin(path.parent)
                if present is not None and present != path:
                    self._move_to_bin(present, replaced_id, "replaced")
                earlier = Record.parse(entry.record) if entry is not None else self.record(source) or Record()
                if earlier.claim == details.claim:
                    details = replace(details.with_pod_of(earlier), metadata=earlier.metadata)
                self._save_record(parent / name, replace(details, inode=inode_of(path)))
                if entry is not None:
                    self.bin.take(entry, parent / name)
                else:
                    path.rename(parent / name)
                    sync_directory(parent)
            if source != name and self.record(source) is not None:
                self.forget(source)

    def purge(self, entry_id: str) -> bool:
        """Delete an entry of the bin. Returns False if it is gone, or a task holds it. If another thread is deleting
        it, wait for that. Raises OSError."""
        with self._lock:
            self._purge_ended.wait_for(lambda: entry_id not in self._purging)
            entry = self.bin.find(entry_id)
            if entry is None or self.holds.get(entry_id) is not None:
                return False
            condemned = self.bin.condemn(entry)
            self._purging.add(entry_id)
        try:
            self.bin.delete(condemned)
        finally:
            with self._lock:
                self._purging.remove(entry_id)
                self._purge_ended.notify_all()
        return True

    def forget(self, name: str) -> None:
        record_copies.remove(self.expected(name))
        self._record_file(name).unlink(missing_ok=True)
        self._on_change()

    def _record_file(self, name: str) -> Path:
        return self.records / f"{name}.json"

    def _parents(self) -> set[Path]:
        """The directories that have volumes or a bin, including an earlier VOLUMES-DIR."""
        earlier = _read_text_or_empty(self.records / "bins").splitlines()
        return {self.default, self.directory, *map(Path, earlier)}

    def _parent_of_bin(self, directory: Path) -> Path:
        """The unresolved path of the directory that has this bin."""
        return next(each for each in (self.default, *self._parents()) if each.resolve() == directory.parent)

    def _prepare_bin(self, parent: Path) -> None:
        ensure_bin(parent)
        listed = _read_text_or_empty(self.records / "bins").splitlines()
        if parent != self.default and str(parent) not in listed:
            make_directory(self.records, 0o700)
            write_atomic(self.records / "bins", os.fsencode("\n".join([*listed, str(parent)])), 0o600)

    def _move_to_bin(self, path: Path, entry_id: str, reason: Reason) -> None:
        self._prepare_bin(path.parent)
        saved: dict[Any, str] = asdict(self.record(path.name) or Record())
        self.bin.add(path, entry_id, reason, {**saved, "volume": path.name})

    def last_state_in_bin(self, name: str) -> BinEntry | None:
        """The bin entry with a volume's last directory. None if a restore or a move has installed a newer directory."""
        entry, record = self._newest_entry(name), self.record(name) or Record()
        if entry is not None and record.installed_by not in ("", Record.parse(entry.record).installed_by):
            return None
        return entry

    def _newest_entry(self, name: str) -> BinEntry | None:
        entries = reversed(self.bin.entries())
        return next((entry for entry in entries if entry.is_whole and entry.record.get("volume") == name), None)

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
        if (entry := self.last_state_in_bin(name)) is not None:
            return _in_bin_error(name, entry)
        return VolumeUnavailable(
            name,
            f"its directory {path} is missing{origin}. It was used before, so it is not created again",
            "on that node, mount its disk or move the directory back, or bring the claim back with `knarr volume"
            " restore`; the pod then starts by itself."
            f" Only if the data is lost for good, start empty with `mkdir -p -m 777 {shlex.quote(str(path))}`",
        )

    def _is_really_deleted(self, name: str, record: Record | None) -> bool:
        """Whether a missing volume is really deleted, and not on an unmounted disk."""
        if record is None:
            return not self.is_disk_absent()
        return bool(record.disk) and any(
            _read_text_or_empty(path.with_name(DISK_ID)) == record.disk for path in self._candidate_paths(name)
        )

    def is_disk_absent(self) -> bool:
        """Whether VOLUMES-DIR does not exist, or has lost its id."""
        if self.directory == self.default:
            return False
        had_id = _read_text_or_empty(self.records / "volumes-dir") == str(self.directory)
        return not (exists(self.directory / DISK_ID) if had_id else is_dir(self.directory))

    def _register_volumes_dir(self) -> None:
        _ensure_disk_id(self.directory)
        if _read_text_or_empty(self.records / "volumes-dir") != str(self.directory):
            make_directory(self.records, 0o700)
            write_atomic(self.records / "volumes-dir", bytes(self.directory), 0o600)

    def _prepare_directory(self, name: str) -> None:
        """Make the directory for new volumes ready. `name` is for the error."""
        if self.is_disk_absent():
            marker = shlex.quote(str(self.directory / DISK_ID))
            cause = f"the disk of {self.directory} (volumes-dir) is not mounted, or was replaced"
            cure = f"on that node, mount it. If it is a new disk, create that directory and run `touch {marker}`"
            raise VolumeUnavailable(name, cause, cure)
        if self.directory == self.default:
            make_directory(self.default)
        else:
            self._register_volumes_dir()
        self._prepare_bin(self.directory)

    def _create(self, name: str) -> Path:
        self._prepare_directory(name)
        # Every user may write to the new directory. The fsync keeps that mode across a power cut.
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
        if not path.parent.resolve().is_relative_to(self.records.parent):
            record_copies.save(path, asdict(record), self._record_file(path.name))


def _in_bin_error(name: str, entry: BinEntry) -> VolumeUnavailable:
    """The error for a volume that is in the bin but still exists in the API. Restoring a snapshot can cause this."""
    namespace, _, claim = (entry.claim or "NAMESPACE/CLAIM").partition("/")
    cause = f"its directory is in the bin as {entry.id}"
    cure = f"bring it back with `knarr volume restore {claim} -n {namespace} --from {entry.id}`"
    if entry.reason == "moved":
        cause += ", because the volume was moved to another node, which has newer data"
        cure = "find that node with `knarr volume list`, and run"
        cure += f" `knarr volume restore {claim} -n {namespace} --from {name} --node NODE`"
    return VolumeUnavailable(name, cause, cure, PodCause.VOLUME_IN_BIN)


def inode_of(directory: Path) -> str:
    """Identify a directory across renames. The result includes the inode's generation, because file systems reuse
    inode numbers, and change the generation when they do."""
    with tree.open_directory(directory.resolve()) as descriptor:
        try:
            generation = fcntl.ioctl(descriptor, FS_IOC_GETVERSION, bytes(8)).hex()
        except OSError:  # This file system has no generations.
            generation = ""
        return f"{os.fstat(descriptor).st_ino}-{generation}"


def _ensure_disk_id(directory: Path) -> str:
    """Return the disk id of a volumes directory, creating the id if it is missing."""
    if not (found := _read_text_or_empty(directory / DISK_ID)):
        found = os.urandom(8).hex()
        write_atomic(directory / DISK_ID, found.encode())
    return found


def _read_text_or_empty(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except FileNotFoundError, NotADirectoryError:
        return ""
