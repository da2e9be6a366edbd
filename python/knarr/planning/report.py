"""The result of a plan, as values, as JSON and as text."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any, Final, Literal

from knarr.kits.text.wording import format_count, format_names, printable

_FORMAT_VERSION: Final = 1
_WORKLOADS_SHOWN_MAX: Final = 8
_HARMS_SHOWN_MAX: Final = 8
_WIDTH: Final = 118
Impact = Literal["data", "lasting", "brief"]
"""`data`: data is lost or out of reach. `lasting`: something stays down. `brief`: it ends by itself, as a restart."""

_COUNTS: Final = ("start", "restart", "move", "stop", "pending")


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
    """An object that the command itself writes. action: create, update or delete."""

    action: str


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

    @property
    def harmful(self) -> bool:
        """Whether there is any harm."""
        return bool(self.harms)

    def to_dict(self) -> dict[str, Any]:
        """Return the structure that `knarr plan -o json` prints."""
        return {
            "version": _FORMAT_VERSION,
            "change": self.change,
            "harmful": self.harmful,
            "objects": list(map(_to_dict, self.objects)),
            "workloads": list(map(_to_dict, self.workloads)),
            "harms": list(map(_to_dict, self.harms)),
            "assumptions": list(self.assumptions),
            "unread": list(map(_to_dict, self.unread)),
        }

    def __str__(self) -> str:
        verdict = format_count(len(self.harms), "harm") if self.harms else "no harm"
        blocks = [
            [printable(f"Plan for {self.change}: {verdict}. {self._objects_sentence()}")],
            list(self._workload_lines()) or ["No pod starts or stops."],
            list(self._harm_lines()),
            list(self._footer_lines()),
        ]
        return "\n\n".join("\n".join(lines) for lines in blocks if lines)

    def _objects_sentence(self) -> str:
        actions = Counter(each.action for each in self.objects)
        parts = [f"{action}s {format_count(count, 'object')}" for action, count in sorted(actions.items())]
        return f"It {', '.join(parts)}." if parts else "It writes no object."

    def _workload_lines(self) -> Iterator[str]:
        harmed = {each.title for each in self.harms}
        shown = sorted(self.workloads, key=lambda each: each.title not in harmed)[:_WORKLOADS_SHOWN_MAX]
        if not shown:
            return
        rows = [("WORKLOAD", "READY NOW", "LOWEST", "AFTER", "PODS")]
        for each in shown:
            ready = str(each.ready_before), str(each.ready_lowest), str(each.ready_after)
            rows.append((printable(each.title), *ready, _format_counts([each]) or "-"))
        widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
        for row in rows:
            yield "   ".join(map(str.ljust, row, widths)).rstrip()
        if more := len(self.workloads) - len(shown):
            yield f"and {more:,} more, which -o json shows. In all: {_format_counts(list(self.workloads)) or '-'}"

    def _harm_lines(self) -> Iterator[str]:
        """Each type of harm is shown once before any is shown twice."""
        seen: Counter[str] = Counter()
        ranks = []
        for each in self.harms:
            ranks.append((seen[each.type], each))
            seen[each.type] += 1
        ranked = [each for _, each in sorted(ranks)]
        for each in sorted(ranked[:_HARMS_SHOWN_MAX]):
            yield from _wrapped("harm: ", f"{each.title}: {each.message}" if each.title else each.message)
        if rest := Counter(each.type for each in ranked[_HARMS_SHOWN_MAX:]):
            types = ", ".join(f"{count:,} {name}" for name, count in sorted(rest.items()))
            yield f"and {rest.total():,} more, which -o json shows: {types}"

    def _footer_lines(self) -> Iterator[str]:
        yield from _wrapped("assumed: ", "; ".join(map(printable, self.assumptions)), is_printable=True)
        by_consequence: dict[str, list[str]] = {}
        for each in self.unread:
            name = each.resource.partition(".")[0] + (f" in {each.namespace}" if each.namespace else "")
            by_consequence.setdefault(each.consequence, []).append(name)
        for consequence, names in by_consequence.items():
            yield from _wrapped("not read: ", f"{format_names(names)}, so {consequence}")


def _format_counts(workloads: list[WorkloadChange]) -> str:
    totals = {name: sum(getattr(each, name) for each in workloads) for name in _COUNTS}
    return ", ".join(f"{count:,} {'to ' * (name != 'pending')}{name}" for name, count in totals.items() if count)


def _wrapped(label: str, text: str, *, is_printable: bool = False) -> list[str]:
    text = text if is_printable else printable(text)
    indent = " " * len(label)
    return textwrap.wrap(text, _WIDTH, initial_indent=label, subsequent_indent=indent, break_on_hyphens=False)


def _to_dict(record: _Named | Unread) -> dict[str, Any]:
    fields = {}
    for name, value in asdict(record).items():
        first, *others = name.split("_")
        fields[first + "".join(map(str.title, others))] = list(value) if isinstance(value, tuple) else value
    return fields
