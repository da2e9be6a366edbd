"""Figures as Markdown tables. Pure."""

import re
from collections.abc import Sequence

from bench.harness.results import (
    HISTORY_OFF,
    KOPF,
    KUBECTL,
    KUBERNETES,
    LIGHTKUBE,
    QUIET_NODE,
    RELEASES,
    RESTIC,
    SOURCE_BUILD,
    VICTORIALOGS,
    Figure,
    Origin,
    Section,
    merged,
)

MISSING = "-"
BASELINES = (
    *RELEASES,
    KUBERNETES,
    VICTORIALOGS,
    KOPF,
    LIGHTKUBE,
    KUBECTL,
    RESTIC,
    QUIET_NODE,
    HISTORY_OFF,
    SOURCE_BUILD,
)


def number(value: float | None) -> str:
    """At most three digits, unless the integer part has more."""
    if value is None:
        return MISSING
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def ratio(value: float | None, baseline: float | None) -> str:
    if not value or not baseline:
        return MISSING
    return f"{value / baseline:.2f}" if value / baseline >= 0.1 else f"{value / baseline:#.2g}"


def table(figures: Sequence[Figure]) -> str:
    """If a column is one of BASELINES, it comes first, and each other column is followed by its ratio to it."""
    rows = merged(figures)
    names = list(dict.fromkeys(name for row in rows for name in row.values))
    baseline = next((name for name in BASELINES if name in names), None)
    columns = [["", "---", *(row.label for row in rows)], ["unit", "---", *(row.unit for row in rows)]]
    for name in sorted(names, key=lambda name: name != baseline):
        columns.append([name, "---:", *(number(row.values.get(name)) for row in rows)])
        if baseline and name != baseline:
            columns.append(["ratio", "---:", *(ratio(row.values.get(name), row.values.get(baseline)) for row in rows)])
    return "\n".join(line(*cells) for cells in zip(*columns, strict=True))


def provenance(origins: Sequence[Origin]) -> str:
    """Commits, dates, peers and hardware, each named once."""
    fields = zip(*((each.commit, each.date, each.peer, each.hardware) for each in origins), strict=True)
    return "commit " + ", ".join(" and ".join(filter(None, dict.fromkeys(each))) for each in fields if any(each))


def caption(origin: Origin) -> str:
    return f"`{origin.command}`, {provenance([origin])}."


def section(one: Section) -> str:
    return f"{table(one.figures)}\n\n{caption(one.origin)}"


def series(runs: Sequence[Section]) -> str:
    """Runs of one command whose arguments begin with a number, each with one column and its origin below."""
    origins = [run.origin for run in runs]
    command = re.split(r" (?=\d)", origins[0].command)[0]
    lines = [
        table([figure for run in runs for figure in run.figures]),
        line("arguments", "", *(f"`{origin.command.removeprefix(command).strip()}`" for origin in origins)),
    ]
    if len({origin.commit for origin in origins}) > 1:
        lines.append(line("commit", "", *(origin.commit for origin in origins)))
    return "\n".join([*lines, "", f"`{command} ARGUMENTS`, {provenance(origins)}."])


def line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
