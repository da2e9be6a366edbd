"""The result of a plan, as values and as JSON."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final, Literal

from knarr.planning.harm_types import Impact as Impact
from knarr.planning.harm_types import check_acceptable
from knarr.planning.report_text import format_report

_FORMAT_VERSION: Final = 1


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class _Named:
    namespace: str
    kind: str
    name: str

    @property
    def title(self) -> str:
        """Such as `Deployment default/web`."""
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}".strip()


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class ObjectChange(_Named):
    """An object that the command itself writes. action: create, update or delete.

    `fields` has a line for each field that an update changes. It never holds a Secret's value.
    """

    action: str
    fields: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class WorkloadChange(_Named):
    """What happens to the pods of one workload. `reasons` says why some stay Pending."""

    ready_before: int
    ready_lowest: int
    ready_after: int
    start: int = 0
    restart: int = 0
    move: int = 0
    stop: int = 0
    pending: int = 0
    reasons: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Harm(_Named):
    """A bad consequence for one object. `type` is a code for programs; docs/reference/plan.md lists them."""

    type: str
    message: str
    impact: Impact = "lasting"


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Unknown(_Named):
    """A consequence for one object that a plan cannot foresee. `type` is a code for programs."""

    type: str
    message: str


@dataclass(frozen=True, slots=True, order=True, kw_only=True)
class Unread:
    """Something that the user may not read. `namespace` is "" if that holds for the cluster as a whole."""

    resource: str
    namespace: str
    consequence: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanReport:
    """The consequences of a change. `str()` gives the text of `knarr plan`."""

    change: str
    objects: tuple[ObjectChange, ...]
    workloads: tuple[WorkloadChange, ...]
    harms: tuple[Harm, ...]
    assumptions: tuple[str, ...]
    unread: tuple[Unread, ...]
    unknowns: tuple[Unknown, ...] = ()
    accepted: tuple[str, ...] = ()  # the names that `accepting` was given

    @property
    def harmful(self) -> bool:
        """Whether there is any harm, accepted or not. To decide whether to go on, use `verdict`."""
        return bool(self.harms)

    @property
    def verdict(self) -> Literal["no-harm", "harm", "cannot-tell"]:
        """What the exit code of `knarr plan` says. Whatever is accepted does not count."""
        if not all(map(self.accepts, self.harms)):
            return "harm"
        return "no-harm" if all(map(self.accepts, self.unknowns)) else "cannot-tell"

    def accepting(self, *names: str) -> PlanReport:
        """A copy that accepts these impacts and types, as `--accept` does. Raises ValueError for any other name."""
        check_acceptable(names)
        return replace(self, accepted=tuple(sorted({*self.accepted, *names})))

    def accepts(self, finding: Harm | Unknown) -> bool:
        """Whether a harm or an unknown is accepted."""
        return finding.type in self.accepted or (isinstance(finding, Harm) and finding.impact in self.accepted)

    def to_dict(self) -> dict[str, Any]:
        """Return the structure that `knarr plan -o json` prints."""
        return {
            "version": _FORMAT_VERSION,
            "change": self.change,
            "verdict": self.verdict,
            "harmful": self.harmful,
            "accepted": list(self.accepted),
            "objects": list(map(_to_dict, self.objects)),
            "workloads": list(map(_to_dict, self.workloads)),
            "harms": list(map(_to_dict, self.harms)),
            "unknowns": list(map(_to_dict, self.unknowns)),
            "assumptions": list(self.assumptions),
            "unread": list(map(_to_dict, self.unread)),
        }

    def __str__(self) -> str:
        return format_report(self)


def _to_dict(record: _Named | Unread) -> dict[str, Any]:
    fields = {}
    for name, value in asdict(record).items():
        first, *others = name.split("_")
        fields[first + "".join(map(str.title, others))] = list(value) if isinstance(value, tuple) else value
    return fields
