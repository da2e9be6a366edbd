"""Figures as Markdown tables. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from bench.harness.results import (
    KNARR,
    KOPF,
    KUBECTL,
    KUBERNETES,
    RELEASES,
    VICTORIALOGS,
    Figure,
    Origin,
    Section,
    merged,
)

MISSING = "-"
PEERS = (*RELEASES, KUBERNETES, VICTORIALOGS, KOPF, KUBECTL)


def number(value: float | None) -> str:
    """At most three digits, unless the integer part has more."""
    if value is None:
        return MISSING
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def ratio(figure: Figure, name: str = KUBERNETES) -> str:
    """knarr's value relative to the peer's."""
    peer, knarr = figure.values.get(name), figure.values.get(KNARR)
    if not peer or not knarr:
        return MISSING
    return f"{knarr / peer:.2f}" if knarr / peer >= 0.1 else f"{knarr / peer:.2g}"


def table(figures: Sequence[Figure]) -> str:
    """A table of a peer and knarr also has their ratio."""
    rows = merged(figures)
    columns = list(dict.fromkeys(name for figure in rows for name in figure.values))
    peer = next((name for name in PEERS if set(columns) == {name, KNARR}), None)
    if peer:
        columns = [peer, KNARR]
    head = [*columns, "ratio"] if peer else columns
    lines = [_line("", "unit", *head), _line("---", "---", *["---:"] * len(head))]
    for figure in rows:
        cells = [number(figure.values.get(name)) for name in columns] + ([ratio(figure, peer)] if peer else [])
        lines.append(_line(figure.label, figure.unit, *cells))
    return "\n".join(lines)


def caption(origin: Origin) -> str:
    return f"`{origin.command}`, commit {origin.commit}, {origin.date}, {origin.hardware}. {origin.note}".rstrip()


def section(one: Section) -> str:
    return f"{table(one.figures)}\n\n{caption(one.origin)}"


def series(runs: Sequence[Section]) -> str:
    """Runs of one command whose arguments begin with a number, each with one column and its origin below."""
    origins = [run.origin for run in runs]
    command = re.split(r" (?=\d)", origins[0].command)[0]
    lines = [
        table([figure for run in runs for figure in run.figures]),
        _line("arguments", "", *(f"`{origin.command.removeprefix(command).strip()}`" for origin in origins)),
        _line("commit", "", *(origin.commit for origin in origins)),
        _line("date", "", *(origin.date for origin in origins)),
    ]
    hardware = "; ".join(dict.fromkeys(origin.hardware for origin in origins))
    return "\n".join([*lines, "", f"`{command} ARGUMENTS`, {hardware}."])


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
