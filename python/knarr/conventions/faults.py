"""The record of a fault. `status`, `why`, `check`, the dashboard and notifications all show these records.

Programs decide by a finding's reason, object and fields. Its message and hint are only for people.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final, Literal, NamedTuple

from knarr.kits.objects import Object, name_of, namespace_of
from knarr.kits.text.timestamps import format_micro_time
from knarr.kits.text.wording import format_count, one_line

Severity = Literal["error", "unknown", "progressing", "warning"]
SEVERITIES: Final[tuple[Severity, ...]] = ("error", "unknown", "progressing", "warning")  # the worst first
VERDICT_PATH: Final = "/knarr/v1/verdict"
_TEXT_MAX: Final = 2000  # characters. A hint may have several commands, and must not be cut in the middle of one.
MAY_BE_BOOTING: Final = "mayBeBooting"
"""A field of a finding whose containers are all new, and have never been ready. The whole verdict gives them time."""


class ObjectRef(NamedTuple):
    """An object, which need not exist. namespace: "" for a cluster-scoped kind."""

    api_version: str
    kind: str
    namespace: str
    name: str

    def to_dict(self) -> dict[str, str]:
        return {"apiVersion": self.api_version, "kind": self.kind, "namespace": self.namespace, "name": self.name}

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


def ref_of(item: Object) -> ObjectRef:
    return ObjectRef(item["apiVersion"], item["kind"], namespace_of(item), name_of(item))


def host_ref(name: str) -> ObjectRef:
    """The reference to a host's Node. The host's faults refer to this Node, even if it does not exist."""
    return ObjectRef("v1", "Node", "", name)


@dataclass(frozen=True, slots=True, kw_only=True)
class LastEdit:
    """The last edit before a fault, from the cluster's history. The edit is not necessarily the cause.

    id: the id of the edit's entry in `knarr history`.
    age: the time since then, such as `5m`.
    changes: one line for each of the first few objects that concern the fault.
    undo: the command that takes back the whole entry, or "" if there is none.
    undo_effects: the side effects of that command.
    """

    id: str
    time: datetime
    age: str
    user: str
    program: str
    changes: tuple[str, ...]
    undo: str
    undo_effects: tuple[str, ...] = ()

    def to_dict(self) -> dict[str, Any]:
        return {
            "id": self.id,
            "time": format_micro_time(self.time),
            "age": self.age,
            "user": self.user,
            "program": self.program,
            "changes": [*self.changes, *self.undo_effects],
            "undo": self.undo,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One fault. A single cause gives one finding, however many objects it affects.

    severity: `warning` means that the object works now, but is at risk. `progressing` means that no fault shows yet.
    `unknown` means that something may be wrong, but the API does not say.
    reason: a code for programs, which stays the same in later releases.
    object: where the cause is.
    logs: a container's last lines.
    affected: the first 20 affected objects, owners before their pods.
    affected_counts: the total number of affected objects, by kind.
    last_edit: None if the cluster keeps no history, or if nothing related was edited shortly before the fault.
    fields: facts for programs, such as the path of a full directory.
    explained_by: the reasons of other findings that may be the cause of this finding.
    """

    severity: Severity
    reason: str
    message: str
    object: ObjectRef
    evidence: tuple[str, ...]
    logs: tuple[str, ...]
    hint: str
    affected: tuple[ObjectRef, ...]
    affected_counts: Mapping[str, int]
    last_edit: LastEdit | None = None
    fields: Mapping[str, str] = field(default_factory=dict)
    explained_by: tuple[str, ...] = ()

    def to_dict(self) -> dict[str, Any]:
        return {
            "severity": self.severity,
            "reason": self.reason,
            "message": self.message,
            "object": self.object.to_dict(),
            "evidence": list(self.evidence),
            "logs": list(self.logs),
            "hint": self.hint,
            "affected": [each.to_dict() for each in self.affected],
            "affectedCounts": dict(self.affected_counts),
            **({"lastEdit": self.last_edit.to_dict()} if self.last_edit else {}),
            **({"fields": dict(self.fields)} if self.fields else {}),
            **({"explainedBy": list(self.explained_by)} if self.explained_by else {}),
        }


class FaultType(NamedTuple):
    """Declares a fault of a host, a node or a volume. Each fault has a single detector, which calls `finding`.

    grace_seconds: a younger fault is only `progressing`.
    explained_by: the codes of the faults that can cause this one.
    """

    code: str
    severity: Severity = "error"
    grace_seconds: float = 0
    explained_by: tuple[str, ...] = ()

    def finding(
        self,
        where: ObjectRef,
        message: str,
        hint: str = "",
        *,
        age_seconds: float = math.inf,
        evidence: Iterable[str] = (),
        fields: Mapping[str, str] | None = None,
    ) -> Finding:
        return Finding(
            severity="progressing" if age_seconds < self.grace_seconds else self.severity,
            reason=self.code,
            message=one_line(message, _TEXT_MAX),
            object=where,
            evidence=tuple(map(one_line, evidence)),
            logs=(),
            hint=one_line(hint, _TEXT_MAX),
            affected=(where,),
            affected_counts={where.kind: 1},
            fields=fields or {},
            explained_by=self.explained_by,
        )


def is_lasting(finding: Finding) -> bool:
    """Whether a finding makes the overall verdict fail. A warning or a change in progress does not."""
    return finding.severity in ("error", "unknown")


def by_turns[T](items: Iterable[T], namespace: Callable[[T], str]) -> list[T]:
    """The first item of each namespace, then the second of each, and so on. So if the list is truncated, a tenant with
    many faults does not crowd out the faults of other tenants."""
    groups: dict[str, list[T]] = {}
    for item in items:
        groups.setdefault(namespace(item), []).append(item)
    turns = ((turn, item) for group in groups.values() for turn, item in enumerate(group))
    return [item for _, item in sorted(turns, key=lambda each: each[0])]


def count_by_severity(severities: Iterable[Severity]) -> str:
    """A summary such as `2 problems, 1 warning`; "" if there are none."""
    counts = Counter(severities)
    parts = {
        "error": format_count(counts["error"], "problem"),
        "unknown": format_count(counts["unknown"], "possible problem"),
        "progressing": f"{format_count(counts['progressing'], 'change')} in progress",
        "warning": format_count(counts["warning"], "warning"),
    }
    return ", ".join(parts[severity] for severity in SEVERITIES if counts[severity])


def finding_from_dict(entry: Object) -> Finding:
    """The inverse of `Finding.to_dict`, for a host's findings, which have no logs and no last edit."""
    where = entry["object"]
    fault = FaultType(entry["reason"], entry["severity"], explained_by=tuple(entry.get("explainedBy", ())))
    return fault.finding(
        ObjectRef(where["apiVersion"], where["kind"], where["namespace"], where["name"]),
        entry["message"],
        entry["hint"],
        evidence=entry["evidence"],
        fields=entry.get("fields"),
    )
