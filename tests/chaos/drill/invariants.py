"""What must hold after every step, as functions of what was observed. Nothing here touches a cluster."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple


class Violation(Exception):
    """invariant: volumes, restores, writes, groups or health."""

    def __init__(self, invariant: str, text: str) -> None:
        super().__init__(f"{invariant}: {text}")
        self.invariant = invariant


class Group(NamedTuple):
    """A group of masters. A later one has a greater `founded`."""

    founded: int
    recoveries: int
    id: str


def check_volume(name: str, written: Mapping[str, str], found: Mapping[str, str] | None) -> None:
    """Every file that was written is whole. found: None without a directory."""
    if found is None:
        raise Violation("volumes", f"the volume of {name} is gone")
    if damaged := _lacking(written, found):
        raise Violation("volumes", f"{len(damaged)} files of {name} are missing or changed, such as {damaged[0]}")


def _lacking(wanted: Mapping[str, str], found: Mapping[str, str]) -> list[str]:
    return sorted(name for name, content in wanted.items() if found.get(name) != content)


class Backup(NamedTuple):
    """files: those that were written before it began."""

    id: str
    files: Mapping[str, str]


def check_restored(claim: str, due: Mapping[str, str], found: Mapping[str, str] | None) -> None:
    """due: the files from before the claim's deletion or, if its disk is lost, from before its last backup."""
    if lost := _lacking(due, found or {}):
        raise Violation("restores", f"{len(lost)} files of {claim} did not come back, such as {lost[0]}")


def check_not_mixed(claim: str, foreign: Collection[str], found: Collection[str]) -> None:
    """foreign: the files that were written to other volumes of the same name, such as that of a copied cluster."""
    if mixed := sorted(set(foreign).intersection(found)):
        raise Violation("restores", f"{claim} has the data of another volume, such as {mixed[0]}")


def check_backup_kept(claim: str, backup: Backup, stored: Collection[str]) -> None:
    """Only a later backup of the same volume may push out its newest one. stored: the ids in its repository."""
    if not any(each.startswith(backup.id) for each in stored):
        raise Violation("restores", f"the newest backup of {claim}, {backup.id}, is gone")


def check_in_bin(host: str, replaced: Mapping[str, str], entries: Collection[Mapping[str, str]]) -> None:
    """What a restore has replaced stays in the bin. entries: the files of each entry."""
    if all(_lacking(replaced, entry) for entry in entries):
        raise Violation("restores", f"the bin of {host} lacks the replaced volume with {min(replaced)}")


@dataclass
class Writes:
    """The acknowledged writes that must still exist: name to value."""

    required: dict[str, str] = field(default_factory=dict)

    def excuse(self, command: str, output: str, kept: Collection[str]) -> None:
        """A restore or recovery succeeded. It may lose all but `kept`, if it said so."""
        if "nothing to recover" in output:
            return
        if "lost" not in output:
            raise Violation("writes", f"`knarr {command}` did not say what is lost")
        self.required = {name: value for name, value in self.required.items() if name in kept}

    def check(self, master: str, found: Mapping[str, str]) -> None:
        if gone := sorted(name for name, value in self.required.items() if found.get(name) != value):
            raise Violation("writes", f"{master} lacks {len(gone)} acknowledged writes, such as {gone[0]}")


@dataclass
class Groups:
    """The latest group that each host has recorded."""

    latest: dict[str, Group] = field(default_factory=dict)

    def check(self, host: str, recorded: Group | None) -> None:
        """No host goes back to an earlier group. recorded: None if an accident took the record."""
        if recorded is None:
            return
        latest = self.latest.get(host, recorded)
        if recorded != latest and recorded.founded <= latest.founded:
            raise Violation("groups", f"{host} went from {latest} to {recorded}, which is not later")
        self.latest[host] = recorded


def check_one_group(serving: Mapping[str, Group | None]) -> None:
    """Masters that can reach each other serve the same group. serving: by master, for those that are ready."""
    if len(set(serving.values())) > 1:
        raise Violation("groups", f"the masters serve different groups: {dict(serving)}")


def check_health(voters: Mapping[str, Collection[str]], recorded: Mapping[str, Group | None]) -> None:
    """Each master has all masters as voters, and all hosts are in one group. voters: as each master lists them."""
    for master, listed in voters.items():
        if sorted(listed) != sorted(voters):
            raise Violation("health", f"the voters are {sorted(listed)} on {master}")
    if len(set(recorded.values())) > 1:
        raise Violation("health", f"the hosts have recorded different groups: {dict(recorded)}")
