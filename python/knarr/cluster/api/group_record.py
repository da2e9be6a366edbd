"""What a host knows about its group of masters, kept outside of the store
(docs/maintainers/decisions/0028-group-record.md).

Every recovery and restore starts a new group under the same CA. The record names the latest group that this host has
belonged to. On a master, it also holds the store's applied index. A separate label in the store's directory names the
store's group, because either the record or the store may be lost or rolled back.

Replacing the record writes about 76 KiB on ext4, and the index changes with each write to the store. So a running
master keeps the index in a separate progress file, which it overwrites in place and without a sync. The kernel flushes
that file about twice a minute.
"""

import dataclasses
import json
import os
import time
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from knarr.cluster.config import Config
from knarr.kits.system.paths import write_atomic

LABEL_FILE = "group.json"  # in the store's directory


@dataclass(frozen=True, slots=True)
class Group:
    """A group of masters.

    Groups are ordered by `founded`, not by `recoveries`, because an old snapshot does not know of later recoveries.
    """

    id: str
    recoveries: int = 0  # How many recoveries and restores led to this group.
    founded: int = 0  # Creation time in Unix seconds, later than that of all predecessors; 0 for the first group.

    def succeeds(self, other: Group) -> bool:
        return self.id != other.id and self.founded > other.founded

    def admits(self, other: Group | None) -> bool:
        """Whether a host of this group may use a master of the group `other`. None: a master of an older release."""
        return self.founded == 0 if other is None else other.id == self.id or other.succeeds(self)

    def __str__(self) -> str:
        return f"group {self.id} (recoveries: {self.recoveries})"


def new_successor_group(new_id: str, *earlier: Group | None) -> Group:
    """A new group that succeeds all `earlier` ones."""
    known = [each for each in earlier if each is not None]
    recoveries = max((each.recoveries for each in known), default=0) + 1
    return Group(new_id, recoveries, max([int(time.time()), *(each.founded + 1 for each in known)]))


def parse_group(value: Any) -> Group | None:
    """Parse a group from a JSON value; None if the value is malformed."""
    match value:
        case {"id": str(name), "recoveries": int(recoveries), "founded": int(founded)} if min(recoveries, founded) >= 0:
            return Group(name, recoveries, founded)
    return None


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """The contents of group.json. A node records only the group. Addresses are the API's, as ADDRESS:PORT."""

    group: Group
    member: int = 0  # This master's id; 0 until its store exists.
    applied: int = 0  # A log index that this master's store is known to have applied.
    address: str = ""  # The address at which this master last served.
    masters: dict[str, str] = field(default_factory=dict)  # The members' addresses, by name.
    former: tuple[str, ...] = ()  # The masters from before a recovery or restore. They must stop if they return.
    removed: bool = False  # If set, this master must not serve again.
    superseded_by: Group | None = None  # The group that replaced this one. If set, this master stops too.
    # LEVEL/ID: the feature level of the installed release, and a random id. The id changes whenever a release with
    # another feature level has run. Earlier releases drop the field.
    installation: str = field(default="", compare=False)

    @property
    def latest(self) -> Group:
        return self.superseded_by or self.group

    def others(self, name: str) -> dict[str, str]:
        """The members besides the one with this name."""
        return {other: address for other, address in self.masters.items() if other != name}


def read(config: Config) -> GroupRecord | None:
    """Read the group record; None if it is missing or damaged. A lost record is rebuilt from the store or a master."""
    record = read_file(config.paths.group)
    label = read_label(config.paths.store) if config.master else None
    if label is not None and (record is None or label.succeeds(record.group)):
        superseded_by = record.superseded_by if record and record.latest.succeeds(label) else None
        return GroupRecord(label, superseded_by=superseded_by)
    return record and _with_progress(config, record)


def _with_progress(config: Config, record: GroupRecord) -> GroupRecord:
    """Update the record's applied index from the progress file.

    The file is ignored if it is missing, damaged, or from another member or group.
    """
    try:
        line = config.paths.progress.read_bytes()
        later = dataclasses.replace(record, applied=int(line.partition(b" ")[0]))
    except OSError, ValueError:
        return record
    return later if later.applied > record.applied and line == _progress_line(later) else record


def _progress_line(record: GroupRecord) -> bytes:
    """The line that records the applied index.

    All lines have the same length, so that each overwrites the previous one.
    """
    checksum = zlib.crc32(f"{record.group.id} {record.member} {record.applied}".encode())
    return f"{record.applied:020} {checksum:08x}\n".encode()


def read_file(file: Path) -> GroupRecord | None:
    """Read a record from its file, ignoring the store's label; None if the file is missing or damaged."""
    return _parse_record(_read_json(file))


def read_label(store: Path) -> Group | None:
    return parse_group(_read_json(store / LABEL_FILE))


def write(config: Config, record: GroupRecord) -> None:
    """Save the record. Raises OSError, also if the data directory is gone."""
    write_atomic(config.paths.group, json.dumps(dataclasses.asdict(record), indent=1).encode(), 0o600)
    config.paths.progress.unlink(missing_ok=True)


def write_progress(config: Config, record: GroupRecord) -> None:
    """Save only the applied index. The write survives the process, but not always a power cut. Raises OSError."""
    with open(os.open(config.paths.progress, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
        file.write(_progress_line(record))


def write_label(store: Path, group: Group) -> None:
    """Label the store's directory with its group. Raises OSError."""
    if read_label(store) != group:
        write_atomic(store / LABEL_FILE, json.dumps(dataclasses.asdict(group)).encode(), 0o600)


def _read_json(path: Path) -> Any:
    try:
        return json.loads(path.read_bytes())
    except FileNotFoundError, NotADirectoryError, ValueError:
        return None


def _parse_record(value: Any) -> GroupRecord | None:
    match value:
        case {
            "group": named,
            "member": int(member),
            "applied": int(applied),
            "address": str(address),
            "masters": dict(masters),
            "former": list(former),
            "removed": bool(removed),
            "superseded_by": later,
        } if (group := parse_group(named)) and min(member, applied) >= 0:
            return GroupRecord(
                group=group,
                member=member,
                applied=applied,
                address=address,
                masters=masters,
                former=tuple(former),
                removed=removed,
                superseded_by=parse_group(later),
                installation=str(value.get("installation", "")),
            )
    return None
