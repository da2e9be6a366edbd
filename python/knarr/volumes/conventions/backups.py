"""What a PersistentVolume's annotations say about its backups. `status`, `why`, the dashboard and metrics read them.

knarr.dev/backup-result    a `BackupResult` as JSON. Each attempt updates it
knarr.dev/backup-due       when the next backup is due, or "excluded". It is missing while none is scheduled
knarr.dev/backup-interval  a `BackupInterval` as JSON, if the claim has the annotation knarr.dev/backup-every
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, fields
from typing import Any, Final, Literal

from knarr.conventions.faults import FaultType
from knarr.kits.objects import annotations_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import one_line

RESULT_ANNOTATION: Final = "knarr.dev/backup-result"
DUE_ANNOTATION: Final = "knarr.dev/backup-due"
INTERVAL_ANNOTATION: Final = "knarr.dev/backup-interval"
EVERY_ANNOTATION: Final = "knarr.dev/backup-every"  # on a claim
INTERVAL_NOT_MET: Final = FaultType("BackupIntervalNotMet", "warning")  # also the reason of an Event on a claim
PASSWORD_SECRET_PREFIX: Final = "knarr-volume-password-"  # in kube-system; see volumes/master/password.py
EXCLUDED: Final = "excluded"
PROVISIONED_BY: Final = ("pv.kubernetes.io/provisioned-by", "knarr.dev/local-path")
OVERDUE_SECONDS: Final = 3600
DAMAGED: Final = "RepositoryDamaged"  # the reason of a result whose repository has lost data
NODE_ABSENT: Final = "NodeAbsent"  # the reason of a result whose node was not ready, or had left

Consistency = Literal["unchanged", "frozen", "hook", "live"]
"""How a backup was made: nothing changed while it was read, its pods were frozen, or a hook ran first. `live` means
that files changed meanwhile, so a database may not open."""
Verdict = Literal["good", "none", "excluded", "overdue", "failing"]


@dataclass(frozen=True, slots=True)
class BackupResult:
    """A volume's newest backup, and the problem of the last attempt. Times are in RFC 3339; unknown values are ""."""

    time: str = ""
    id: str = ""
    consistency: str = ""
    target: str = ""  # the id of the directory or bucket that has the backup
    failed: str = ""
    error: str = ""
    hint: str = ""
    reason: str = ""  # DAMAGED, NODE_ABSENT, or "" for any other error
    # The backup contains every write before this time, by the node's clock. If the pods were frozen, this may be the
    # moment of the freeze.
    as_of: str = ""
    frozen: str = ""  # for how many seconds the volume's pods were frozen
    checked: str = ""  # when the repository was last checked and pruned by a scheduled backup

    @property
    def is_damaged(self) -> bool:
        return self.reason == DAMAGED or " is damaged: " in self.error  # Release 0.5 records no reason.

    @classmethod
    def of(cls, volume: Mapping[str, Any]) -> BackupResult:
        try:
            saved = json.loads(annotations_of(volume)[RESULT_ANNOTATION])
            return cls(**{each.name: str(saved.get(each.name, "")) for each in fields(cls)})
        except KeyError, ValueError, AttributeError:
            return cls()

    def text(self) -> str:
        return json.dumps({name: value for name, value in asdict(self).items() if value})


@dataclass(frozen=True, slots=True)
class BackupInterval:
    """A claim's effective backup interval, which may differ from the requested interval."""

    seconds: int = 0  # 0 if the claim follows the schedule
    notice: str = ""  # why the interval differs from what the claim asks for
    hint: str = ""

    @classmethod
    def of(cls, volume: Mapping[str, Any]) -> BackupInterval:
        with suppress(KeyError, ValueError, TypeError, OverflowError):
            saved = json.loads(annotations_of(volume)[INTERVAL_ANNOTATION])
            return cls(max(int(saved["seconds"]), 0), str(saved["notice"]), str(saved["hint"]))
        return cls()

    def text(self) -> str:
        return json.dumps(asdict(self))


def describe_request(every: str) -> str:
    """The opening words of every notice about this value of knarr.dev/backup-every."""
    return f'{EVERY_ANNOTATION} "{one_line(every, 40)}"'


def is_local_path(volume: Mapping[str, Any]) -> bool:
    """Whether knarr has provisioned this PersistentVolume as a directory on a node."""
    return PROVISIONED_BY in annotations_of(volume).items()


def host_of(volume: Mapping[str, Any]) -> str:
    """The host name of a local volume's node; "" if the volume's node affinity is not in knarr's format."""
    match volume["spec"].get("nodeAffinity"):
        case {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"operator": "In", "values": [str(host)]}]}]}}:
            return host
    return ""


def due_time(volume: Mapping[str, Any]) -> float:
    """When the next backup is due, in Unix seconds; 0 if none is scheduled."""
    return seconds_or_zero(annotations_of(volume).get(DUE_ANNOTATION))


def verdict(volume: Mapping[str, Any], now: float) -> Verdict:
    """Judge the backups of a bound local volume. `failing` and `overdue` are faults."""
    result, due = BackupResult.of(volume), due_time(volume)
    if annotations_of(volume).get(DUE_ANNOTATION) == EXCLUDED:
        return "excluded"
    if result.error:
        return "failing"
    if due and now > due + min(BackupInterval.of(volume).seconds or OVERDUE_SECONDS, OVERDUE_SECONDS):
        return "overdue"
    return "good" if result.time else "none"
