"""The result of a run as one HTML page, with plain SVG and without scripts, so that it works offline."""

from __future__ import annotations

import math
from collections.abc import Sequence
from html import escape
from typing import Any, Final, NamedTuple

from knarr.load.report import Result, level, milliseconds, name, remarks, seconds, used

_WIDTH, _HEIGHT, _LEFT, _TOP, _BOTTOM = 960, 300, 60, 16, 30
_COLOURS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#7f7f7f", "#000000")
_STYLE: Final = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #222 }
table { border-collapse: collapse; margin: 1rem 0 }
th, td { text-align: left; padding: .2rem 1rem .2rem 0; border-bottom: 1px solid #ddd }
svg { width: 100%; height: auto; font-size: 11px } .broken { color: #b00020; font-weight: bold }
.key { display: inline-block; width: .8rem; height: .8rem; margin-right: .4rem }
"""


class Line(NamedTuple):
    """points: (second, value)."""

    name: str
    points: list[tuple[float, float]]


def page(result: Result) -> str:
    title = escape(f"knarr load {result['scenario']}")
    lines = "".join(f"<p>{escape(line)}</p>" for line in remarks(result))
    calls = [(name(row), row["seconds"]) for row in result["calls"]]
    processes = [(row["process"], row["seconds"]) for row in result["processes"]]
    parts = [
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{title}</title><style>{_STYLE}</style>',
        f"<h1>{title}</h1><p>{escape(result['began'])}</p>{lines}",
        _table("What", result["calls"], keys=True),
        "<h2>Latency: 99th percentile of each second</h2>",
        _plot(result, _lines(calls, 2), "ms", logarithmic=True),
        "<h2>Begun in each second</h2>",
        _plot(result, _lines(calls, 1), "", logarithmic=True),
    ]
    if processes:
        rows = "".join(
            f"<tr><td>{_key(at)}" + "<td>".join(map(escape, used(row))) for at, row in enumerate(result["processes"])
        )
        parts += [
            f"<h2>Processes</h2><table><tr><th>Process<th>CPU<th>Cores<th>Most cores<th>Most memory{rows}</table>",
            f"<h2>CPU of each process</h2>{_plot(result, _lines(processes, 1), 'cores')}",
            f"<h2>Memory of each process</h2>{_plot(result, _lines(processes, 2), 'MiB')}",
        ]
    if result["served"]:
        parts += ["<h2>By the server's own metrics</h2>", _table("What", result["served"])]
    return "".join(parts) + "</html>\n"


def _lines(rows: list[tuple[str, list[Any]]], column: int) -> list[Line]:
    return [Line(name, [(at[0], at[column]) for at in points if at[column]]) for name, points in rows]


def _key(at: int) -> str:
    return f'<span class="key" style="background:{_COLOURS[at % len(_COLOURS)]}"></span>'


def _table(head: str, calls: list[dict[str, Any]], *, keys: bool = False) -> str:
    rows = [f"<tr><th>{head}<th>Count<th>Failed<th>P50<th>P99<th>Limit<th>Level"]
    for at, row in enumerate(calls):
        judged = level(row)
        shown = f'<span class="broken">{judged.lower()}</span>' if judged == "MISSED" else judged
        rows.append(
            f"<tr><td>{_key(at) if keys else ''}{escape(name(row))}<td>{row['count']}<td>{row.get('failed', '')}"
            f"<td>{milliseconds(row['p50_ms'])}<td>{milliseconds(row['p99_ms'])}<td>{seconds(row['limit_ms'])}<td>{shown}"
        )
    return f"<table>{''.join(rows)}</table>"


def _plot(result: Result, lines: Sequence[Line], unit: str, *, logarithmic: bool = False) -> str:
    """A plot over the run's seconds. Failures have no point. Steps are marked, faults in red."""
    values = [value for line in lines for _, value in line.points] or [1.0]
    last: float = max([result["seconds"], 1.0, *(at for line in lines for at, _ in line.points)])
    if logarithmic:
        low, high = math.floor(math.log10(min(values))), math.ceil(math.log10(max(values)))
        marks = [10.0**power for power in range(low, max(high, low + 1) + 1)]
    else:
        step = 10.0 ** math.floor(math.log10(max(values)))
        step = next(step * part for part in (0.2, 0.5, 1.0, 2.0) if max(values) <= step * part * 5)
        marks = [round(step * number, 6) for number in range(6)]

    def x(at: float) -> float:
        return round(_LEFT + at / last * (_WIDTH - _LEFT - 10), 1)

    def y(value: float) -> float:
        ends = [math.log10(each) if logarithmic else each for each in (marks[0], value, marks[-1])]
        share = (ends[2] - ends[1]) / (ends[2] - ends[0])
        return round(_TOP + share * (_HEIGHT - _TOP - _BOTTOM), 1)

    parts = []
    for mark in marks:
        parts.append(f'<path d="M{_LEFT} {y(mark)}H{_WIDTH - 10}" stroke="#ddd"/>')
        parts.append(f'<text x="{_LEFT - 6}" y="{y(mark) + 4}" text-anchor="end">{mark:g} {unit}</text>')
    for part in range(6):
        at = last * part / 5
        parts.append(f'<text x="{x(at)}" y="{_HEIGHT - 8}" text-anchor="middle">{at:.0f} s</text>')
    moments = [(step["at"], step["step"], "#999") for step in result["steps"]]
    for at, what, colour in [*moments, *((fault["at"], fault["fault"], "#b00020") for fault in result["faults"])]:
        parts.append(
            f'<path d="M{x(at)} {_TOP}V{_HEIGHT - _BOTTOM}" stroke="{colour}" stroke-dasharray="3">'
            f"<title>{escape(what)}</title></path>"
        )
    for number, line in enumerate(lines):
        colour = _COLOURS[number % len(_COLOURS)]
        points = " ".join(f"{x(at)},{y(value)}" for at, value in line.points)
        parts.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.5"/>')
        for at, value in line.points:
            parts.append(
                f'<circle cx="{x(at)}" cy="{y(value)}" r="2" fill="{colour}">'
                f"<title>{escape(line.name)}, second {at:g}: {value:g} {unit}</title></circle>"
            )
    return f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img">{"".join(parts)}</svg>'
