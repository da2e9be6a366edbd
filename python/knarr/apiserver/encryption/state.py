"""The records through which the masters coordinate a key change. Enabling encryption counts as a key change too.

    keyring        the current key, plus the handover while any master lacks the key (rust/knarr-encryption)
    change         the progress of the latest change, written by the leader
    rewritten      the keyring for which all Secrets have the current key; history before this record is purged
    masters/NAME   the progress of that master

    keyring changes -> each master saves the key -> the leader rewrites the Secrets and ends the handover
                    -> each master purges its files -> finished

The handover is the new key, wrapped with keys that the masters already have. If a master is down, the others purge
twice: once while the handover exists, and again after the handover has ended. Each step follows from the records alone,
so it is simply repeated after a crash.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any

from knarr import _core


@dataclass(frozen=True, slots=True)
class KeyChange:
    """The progress of the latest key change."""

    purge: bool = True  # Whether old values must be purged. False while the cluster has its original key.
    was_plain: bool = False  # Whether the cluster ever stored unencrypted Secrets.
    finished: bool = False
    down: list[str] = field(default_factory=list)  # The change waits for these unresponsive masters.


@dataclass(frozen=True, slots=True)
class MasterProgress:
    """One master's progress in a change of the encryption key."""

    member: int = 0  # Distinguishes masters that had the same name.
    key: str = ""  # The current key in the master's key file.
    purged: str = ""  # The keyring for which the master has purged old values.
    problem: str = ""
    clean_since: float = 0.0  # The time of the master's first purge of unencrypted Secrets.
    plain_copies: list[str] = field(default_factory=list)  # The master's copies of the store from before that time.


@dataclass(frozen=True, slots=True)
class Master:
    name: str
    member: int
    responds: bool  # Only the leader knows this about other masters.


def encode(record: KeyChange | MasterProgress) -> bytes:
    return json.dumps(asdict(record)).encode()


def decode[Record: (KeyChange, MasterProgress)](kind: type[Record], value: bytes) -> Record:
    """Parse a record, ignoring fields that later releases have added."""
    found: dict[str, Any] = json.loads(value)
    return kind(**{each.name: found[each.name] for each in fields(kind) if each.name in found})


class EncryptionState:
    """The records at one revision. key: the id of the current key; "" if encryption is not enabled."""

    def __init__(self, records: Mapping[str, tuple[bytes, int]]) -> None:
        self._records = records
        self.key, self.handover = _core.Encryption.parse_keyring(self._value("keyring", b""))
        self.change = decode(KeyChange, self._value("change", b"{}"))

    def _value(self, name: str, default: bytes) -> bytes:
        return self._records[name][0] if name in self._records else default

    def revision(self, name: str) -> int:
        return self._records[name][1] if name in self._records else 0

    def unchanged(self) -> dict[str, int]:
        """Preconditions that make a write fail if the keyring or the change record has been modified."""
        return {name: self.revision(name) for name in ("keyring", "change")}

    @property
    def keyring(self) -> str:
        """An id of the keyring that, unlike its revision, survives a migration to etcd."""
        return f"{self.key} with handover" if self.handover else self.key

    @property
    def rewritten(self) -> bool:
        return self._value("rewritten", b"") == self.keyring.encode()

    def last_report(self, name: str) -> MasterProgress:
        return decode(MasterProgress, self._value(f"masters/{name}", b"{}"))

    def report(self, master: Master) -> MasterProgress:
        """A master's last report. If an earlier member with the same name wrote it, only `clean_since` is kept."""
        last = self.last_report(master.name)
        return last if last.member == master.member else MasterProgress(master.member, clean_since=last.clean_since)

    def pending(self, master: Master) -> str:
        """Describe the step of the key change that a master has yet to finish; "" if it is done."""
        report = self.report(master)
        if report.key != self.key:
            return "has not saved the key"
        if self.change.purge and not (self.rewritten and report.purged == self.keyring):
            return "has not purged the old values"
        return ""
