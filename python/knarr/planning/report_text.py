"""A plan's report as text that fits a screen."""

import textwrap
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from knarr.kits.text.printing import escape_line, join_lines
from knarr.kits.text.wording import format_count, one_line
from knarr.planning.harm_types import IMPACTS
from knarr.planning.report_records import Harm, ObjectChange, Unknown, WorkloadChange

#: These assumptions hold for every plan, so they are in the manual, and not in the report.
STANDING_ASSUMPTIONS: Final = (
    "new pods become Ready",
    "stopped pods end in time",
    "operators, autoscalers and CronJobs do nothing",
)
_OBJECTS_SHOWN_MAX: Final = 6
_FIELDS_SHOWN_MAX: Final = 3
_WORKLOADS_SHOWN_MAX: Final = 8
_FINDINGS_SHOWN_MAX: Final = 8
_WIDTH: Final = 118
_COUNTS: Final = ("start", "restart", "move", "stop", "pending")
_POD_SPEC: Final = "spec.template.spec."  # Most changed fields are below this prefix, and are clear without it.


class Content(NamedTuple):
    """What the text shows of a report."""

    change: str
    objects: Sequence[ObjectChange]
    workloads: Sequence[WorkloadChange]
    harms: Sequence[Harm]
    unknowns: Sequence[Unknown]
    assumptions: Sequence[str]
    accepts: Callable[[Harm | Unknown], bool]


class _Finding(NamedTuple):
    """A harm or an unknown. The first three fields give the order of the lines."""

    is_accepted: bool
    rank: int
    text: str
    type: str
    label: str


def format_report(report: Content) -> str:
    heading = f"Plan for {report.change}: "
    is_idle = not (report.objects or report.workloads or report.harms or report.unknowns)
    if is_idle and not report.change.startswith("lose "):
        return escape_line(f"{heading}nothing changes.")
    assumptions = [each for each in report.assumptions if each not in STANDING_ASSUMPTIONS]
    blocks = [
        [f"{heading}{_verdict(report)}.{_objects_sentence(report)}"],
        list(_object_lines(report)),
        list(_workload_lines(report)),
        list(_finding_lines(report)),
        _wrapped("assumed: ", "; ".join(assumptions)),
    ]
    return "\n\n".join(join_lines(lines) for lines in blocks if lines)


def _verdict(report: Content) -> str:
    harms = [each for each in report.harms if not report.accepts(each)]
    unknowns = [each for each in report.unknowns if not report.accepts(each)]
    accepted = len(report.harms) + len(report.unknowns) - len(harms) - len(unknowns)
    parts = []
    if harms:
        is_brief = all(each.impact == "brief" for each in harms)
        parts.append(format_count(len(harms), "brief harm" if is_brief else "harm"))
    if unknowns:
        parts.append(format_count(len(unknowns), "unknown") if harms else "cannot tell")
    if accepted:
        parts.append(f"{accepted:,} accepted" if parts else f"{accepted:,} accepted, and no other harm")
    return ", ".join(parts) or "no harm"


def _objects_sentence(report: Content) -> str:
    """The sentence that counts the objects; empty if the lines below it show every object."""
    actions = Counter(each.action for each in report.objects)
    parts = [f"{action}s {format_count(count, 'object')}" for action, count in sorted(actions.items())]
    return f" It {', '.join(parts)}." if len(report.objects) > _OBJECTS_SHOWN_MAX else ""


def _object_lines(report: Content) -> Iterator[str]:
    """The lines that list the changed objects.

    Deletions come first, and then updates, because a new object rarely does harm.
    """
    ranked = sorted(report.objects, key=lambda each: ("delete", "update", "create").index(each.action))
    for each in ranked[:_OBJECTS_SHOWN_MAX]:
        fields = [field.replace(_POD_SPEC, "", 1) for field in each.fields[:_FIELDS_SHOWN_MAX]]
        if more := len(each.fields) - len(fields):
            fields.append(f"and {format_count(more, 'more field')}")
        line = f"{each.action} {each.title}"
        if len(fields) == 1 and len(f"{line}: {fields[0]}") <= _WIDTH:
            yield f"{line}: {one_line(fields[0])}"
        else:
            yield line
            yield from (f"  {one_line(field)}" for field in fields)
    if rest := ranked[_OBJECTS_SHOWN_MAX:]:
        yield f"and {len(rest):,} more, which -o json shows"


def _workload_lines(report: Content) -> Iterator[str]:
    harmed = {each.title for each in report.harms}
    shown = sorted(report.workloads, key=lambda each: each.title not in harmed)[:_WORKLOADS_SHOWN_MAX]
    if not shown:
        if not report.unknowns:  # Promise this only without unknowns, because an unknown may start or stop pods.
            yield "No pod starts or stops."
        return
    rows = [("WORKLOAD", "READY NOW", "LOWEST", "AFTER", "PODS")]
    for each in shown:
        ready = str(each.ready_before), str(each.ready_lowest), str(each.ready_after)
        rows.append((each.title, *ready, _format_counts([each])))
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    for row in rows:
        yield "   ".join(map(str.ljust, row, widths, strict=False)).rstrip()
    if more := len(report.workloads) - len(shown):
        yield f"and {more:,} more, which -o json shows. In all: {_format_counts(report.workloads)}"


def _format_counts(workloads: Sequence[WorkloadChange]) -> str:
    totals = {name: sum(getattr(each, name) for each in workloads) for name in _COUNTS}
    parts = [f"{count:,} {'' if name == 'pending' else 'to '}{name}" for name, count in totals.items() if count]
    return ", ".join(parts) or "-"


def _findings(report: Content) -> Iterator[_Finding]:
    def finding(record: Harm | Unknown, rank: int, word: str, detail: str) -> _Finding:
        text = f"{record.title}: {record.message}" if record.title else record.message
        is_accepted = report.accepts(record)
        label = f"{'accepted' if is_accepted else word} ({detail}): "
        return _Finding(is_accepted, rank, text, record.type, label)

    for harm in report.harms:
        yield finding(harm, IMPACTS.index(harm.impact), "harm", f"{harm.impact}, {harm.type}")
    for unknown in report.unknowns:
        yield finding(unknown, len(IMPACTS), "cannot tell", unknown.type)


def _finding_lines(report: Content) -> Iterator[str]:
    """The lines that list the findings.

    The worst come first. If not all fit, each label is shown once before any is shown twice.
    """
    seen: Counter[str] = Counter()
    turns = []
    for each in sorted(_findings(report)):
        turns.append((seen[each.label], each))
        seen[each.label] += 1
    ranked = [each for _, each in sorted(turns)]
    for each in sorted(ranked[:_FINDINGS_SHOWN_MAX]):
        yield from _wrapped(each.label, one_line(each.text))
    if rest := Counter(each.type for each in ranked[_FINDINGS_SHOWN_MAX:]):
        types = ", ".join(f"{count:,} {name}" for name, count in sorted(rest.items()))
        yield f"and {rest.total():,} more, which -o json shows: {types}"


def _wrapped(label: str, text: str) -> list[str]:
    return textwrap.wrap(text, _WIDTH, initial_indent=label, subsequent_indent="    ", break_on_hyphens=False)
