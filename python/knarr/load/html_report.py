"""The result of a run, or two of them side by side, as one HTML page. It has no scripts, so it works offline."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from html import escape
from typing import Any, Final

from knarr.load import report
from knarr.load.plot import Series, plot
from knarr.load.report import Result

_LATENCY: Final = "Latency: 99th percentile of each second (✕: failed)"
#: Widths by CSS class. Each plot is drawn at both widths, because scaling it down would make its text too small.
_PLOT_WIDTHS: Final = {"wide": 960, "narrow": 380}
_STYLE: Final = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #222 }
table { border-collapse: collapse; margin: 1rem 0 }
h3 { margin: 0 } th, td { text-align: left; padding: .2rem 1rem .2rem 0; border-bottom: 1px solid #ddd }
svg { width: 100%; height: auto; font-size: 12px } .broken { color: #b00020; font-weight: bold }
.verdict { border-left: .5rem solid #007a4d; background: #e8f5ee; padding: .6rem 1rem; margin: 1rem 0 }
.verdict.missed { border-color: #b00020; background: #fdecef } .verdict strong { font-size: 1.4rem }
.verdict.inconclusive { border-color: #9a6700; background: #fff6dd }
.table { overflow-x: auto } .narrow { display: none; max-width: 28rem } td + td { white-space: nowrap }
h1, p { overflow-wrap: anywhere } .verdict p { margin: .2rem 0 }
@media (max-width: 46rem) {
  .wide, tr:first-child { display: none } .narrow, table, tbody { display: block }
  tr { display: flex; flex-wrap: wrap; gap: 0 .8rem; padding: .4rem 0; border-bottom: 1px solid #ddd }
  td, td + td { border: 0; padding: 0; white-space: normal; overflow-wrap: anywhere }
  td:first-child { width: 100%; font-weight: bold }
  td + td::before { content: attr(data-label); display: block; color: #555; font-size: 12px; font-weight: normal }
}
"""


def render_page(result: Result) -> str:
    calls = [("What", "Count", "Failed", "P50", "P99", "Limit", "Level"), *map(report.call_cells, result["calls"])]
    steps = [[head.capitalize() for head in report.STEP_HEAD], *report.step_rows(result)]
    parts = [
        _render_verdict(result),
        _render_table(calls),
        f"<h2>Steps</h2>{_render_table(steps)}",
        _render_plots(_LATENCY, [result], partial(_call_series, column=2, limits=True), "ms", logarithmic=True),
        _render_plots("Requests begun in each second", [result], partial(_call_series, column=1), "", logarithmic=True),
    ]
    if result["processes"]:
        head = ("Process", "CPU", "Cores", "Most cores", "Most memory")
        parts += [
            f"<h2>Processes</h2>{_render_table([head, *map(report.usage_cells, result['processes'])])}",
            *_usage_plots([result]),
        ]
    if result["served"]:
        parts += [
            "<h2>By the server's own metrics</h2>",
            _render_table([[each for each in calls[0] if each != "Failed"], *map(report.call_cells, result["served"])]),
        ]
    return _render_document(f"knarr load {result['scenario']}", parts)


def comparison_page(one: Result, other: Result) -> str:
    parts = [
        _render_verdict(one, "A: "),
        _render_verdict(other, "B: "),
        *map(_render_table, report.comparison_tables(one, other)),
        _render_plots(_LATENCY, [one, other], partial(_call_series, column=2, limits=True), "ms", logarithmic=True),
        *_usage_plots([one, other]),
    ]
    return _render_document("knarr load compare", parts)


def _render_document(title: str, parts: Iterable[str]) -> str:
    head = f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title><style>{_STYLE}</style>'
    head += '<meta name="viewport" content="width=device-width, initial-scale=1">'
    return f"{head}<h1>{escape(title)}</h1>{''.join(parts)}</html>\n"


def _render_verdict(result: Result, side: str = "") -> str:
    verdict = report.verdict(result)
    lines = [*report.miss_reasons(result), f"{report.describe_run(result)}, from {result['began']}"]
    return (
        f'<div class="verdict {report.outcome(result)}">'
        f"<strong>{side}{escape(verdict[0].upper() + verdict[1:])}</strong>"
        f"{''.join(f'<p>{escape(line)}</p>' for line in lines)}</div>"
        f"{''.join(f'<p>{escape(line)}</p>' for line in report.notes(result))}"
    )


def _render_table(rows: Sequence[Sequence[str]]) -> str:
    """Render an HTML table. The first row is the header. Verdict columns are moved to just after the first column."""
    order = sorted(range(len(rows[0])), key=lambda at: at > 0 and not rows[0][at].lower().startswith("level"))
    rows = [[row[at] for at in order] for row in rows]

    def cell(label: str, text: str) -> str:
        tag = f'td data-label="{escape(label)}"'
        return f'<{tag} class="broken">missed' if text == "MISSED" else f"<{tag}>{escape(text)}"

    head = "".join(f"<th>{escape(text)}" for text in rows[0])
    body = "".join("<tr>" + "".join(map(cell, rows[0], row, strict=False)) for row in rows[1:])
    return f'<div class="table"><table><tr>{head}{body}</table></div>'


def _call_series(result: Result, column: int, *, limits: bool = False) -> list[Series]:
    return [
        Series(report.call_name(row), _column_points(row, column), row["limit_ms"] if limits else None)
        for row in result["calls"]
    ]


def _usage_plots(results: Sequence[Result]) -> list[str]:
    def series(column: int, result: Result) -> list[Series]:
        return [Series(row["process"], _column_points(row, column)) for row in result["processes"]]

    return [
        _render_plots(f"{what} of each process", results, partial(series, column), unit)
        for what, column, unit in (("CPU", 1, "cores"), ("Memory", 2, "MiB"))
        if any(result["processes"] for result in results)
    ]


def _render_plots(
    title: str,
    results: Sequence[Result],
    series: Callable[[Result], list[Series]],
    unit: str,
    logarithmic: bool = False,
) -> str:
    """One plot for each run, with the same axes."""
    among = [each for result in results for each in series(result)]
    longest = {"seconds": max(result["seconds"] for result in results)}
    sides = ("<h3>A</h3>", "<h3>B</h3>") if len(results) > 1 else ("",)
    parts = [f"<h2>{title}</h2>"]
    for layout, width in _PLOT_WIDTHS.items():
        for side, result in zip(sides, results, strict=True):
            svg = plot(result | longest, series(result), unit, width, logarithmic=logarithmic, among=among)
            parts.append(f'<div class="{layout}">{side}{svg}</div>')
    return "".join(parts)


def _column_points(row: dict[str, Any], column: int) -> list[tuple[float, float | None]]:
    return [(sample[0], sample[column]) for sample in row["seconds"]]
