"""The plot of docs/scale.md: measured CPU and memory over the number of nodes. gen_results.py writes it."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Any, Final

from bench.harness.results import KNARR, KUBERNETES, Section

_WIDTH, _HEIGHT, _LEFT, _RIGHT, _TOP, _BOTTOM = 760, 300, 70, 20, 46, 40
_COLOURS: Final = {KNARR: "#0072b2", KUBERNETES: "#d55e00"}
_PANELS: Final = (
    ("Memory of the servers, GiB", lambda row: row["memory"] / 1024),
    ("CPU of the servers, held steady, cores", lambda row: row["CPU"]),
)


def points(sections: Mapping[str, Section]) -> list[dict[str, Any]]:
    """Side, nodes, and the servers' memory and CPU, for each run with the usual pods and watches."""
    rows = []
    for name, section in sections.items():
        if run := re.fullmatch(r"scale/(\d+)( --peer)?", name):
            values = {figure.label: sum(figure.values.values()) for figure in section.figures}
            used = {
                what: values[f"{what}: server and store"] + values[f"{what}: controllers"] for what in ("memory", "CPU")
            }
            rows.append({"side": KUBERNETES if run[2] else KNARR, "nodes": int(run[1]), **used})
    return sorted(rows, key=lambda row: row["nodes"])


def plot(rows: list[dict[str, Any]]) -> str:
    """Two panels next to each other, with one line per side. The horizontal axis is the number of nodes, in powers of
    ten."""
    width = (_WIDTH - _LEFT) // 2
    lefts = [_LEFT + number * width for number in range(len(_PANELS))]
    parts = [panel(rows, *shown, left, width - _LEFT) for shown, left in zip(_PANELS, lefts, strict=True)]
    keys = "".join(
        f'<circle cx="{_LEFT + 6 + at * 110}" cy="12" r="5" fill="{_COLOURS[side]}"/>'
        f'<text x="{_LEFT + 16 + at * 110}" y="16">{side}</text>'
        for at, side in enumerate(sorted({row["side"] for row in rows}, reverse=True))
    )
    style = 'font-family="system-ui, sans-serif" font-size="12" fill="#333"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {_HEIGHT}" {style}>'
    return f'{head}<rect width="100%" height="100%" fill="#fff"/>{keys}{"".join(parts)}</svg>\n'


def panel(rows: list[dict[str, Any]], title: str, value: Any, left: int, width: int) -> str:
    sizes = sorted({row["nodes"] for row in rows})
    low, high = math.log(sizes[0]), math.log(sizes[-1])
    top = max(value(row) for row in rows)
    step = 10.0 ** math.floor(math.log10(top))
    step = next(step * part for part in (0.2, 0.5, 1.0, 2.0) if top <= step * part * 5)

    def x(nodes: int) -> float:
        return round(left + (math.log(nodes) - low) / (high - low or 1.0) * width, 1)

    def y(found: float) -> float:
        return round(_HEIGHT - _BOTTOM - found / (step * 5) * (_HEIGHT - _TOP - _BOTTOM), 1)

    parts = [f'<text x="{left}" y="{_TOP - 12}" font-weight="bold">{title}</text>']
    for number in range(6):
        at = y(step * number)
        parts.append(f'<path d="M{left} {at}H{left + width}" stroke="#ddd"/>')
        parts.append(f'<text x="{left - 6}" y="{at + 4}" text-anchor="end">{step * number:g}</text>')
    for nodes in sizes:
        parts.append(f'<text x="{x(nodes)}" y="{_HEIGHT - 20}" text-anchor="middle">{nodes:,}</text>')
    parts.append(f'<text x="{left + width / 2}" y="{_HEIGHT - 5}" text-anchor="middle">nodes, ten pods each</text>')
    for side in sorted({row["side"] for row in rows}):
        points = [(x(row["nodes"]), y(value(row))) for row in rows if row["side"] == side]
        line = " ".join(f"{at},{height}" for at, height in points)
        parts.append(f'<polyline points="{line}" fill="none" stroke="{_COLOURS[side]}" stroke-width="2"/>')
        parts += [f'<circle cx="{at}" cy="{height}" r="3.5" fill="{_COLOURS[side]}"/>' for at, height in points]
    return "".join(parts)
