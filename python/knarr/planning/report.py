"""The result of a plan, as values and as JSON."""

from dataclasses import asdict, dataclass, replace
from typing import Any, Final, Literal

from knarr.planning.harm_types import check_acceptable
from knarr.planning.report_records import Harm as Harm
from knarr.planning.report_records import ObjectChange as ObjectChange
from knarr.planning.report_records import Unknown as Unknown
from knarr.planning.report_records import Unread as Unread
from knarr.planning.report_records import WorkloadChange as WorkloadChange
from knarr.planning.report_text import Content, format_report

_FORMAT_VERSION: Final = 1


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
        """The verdict that sets the exit code of `knarr plan`. Accepted harms and unknowns do not count."""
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
        return format_report(
            Content(
                self.change, self.objects, self.workloads, self.harms, self.unknowns, self.assumptions, self.accepts
            )
        )


def _to_dict(record: ObjectChange | WorkloadChange | Harm | Unknown | Unread) -> dict[str, Any]:
    fields = {}
    for name, value in asdict(record).items():
        first, *others = name.split("_")
        fields[first + "".join(map(str.title, others))] = list(value) if isinstance(value, tuple) else value
    return fields
