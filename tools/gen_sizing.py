"""The sizing table of docs/scale.md: what three masters used in the largest run, in proportion to the nodes."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from knarr.cluster.settings.validation import NODES_BITS_MAX

from bench.harness import report
from bench.harness.results import KNARR, Section

SIZES: Final = {1000, 10_000, 30_000, 100_000}
MEMORY: Final = "quiet: memory of the largest master"
ROWS: Final = {
    "quiet: CPU of the leader": ("CPU of a master", "cores", 1),
    MEMORY: ("memory of a master", "GiB", 1024),
    "quiet: the leader's store on disk": ("store on a master's disk", "GiB", 1024),
    "quiet: network traffic of all masters": ("network, all masters together", "Mbit/s", 1),
}
"""The label of a recorded figure to the row's label, its unit, and the divisor that gives this unit."""


def table(sections: Mapping[str, Section]) -> str:
    """Raises LookupError if no run is recorded."""
    runs = [key.removeprefix("failover/") for key in sections if key.startswith("failover/")]
    measured = sorted(int(run) for run in runs if run.isdigit())[-1]
    values = {each.label: next(iter(each.values.values())) for each in sections[f"failover/{measured}"].figures}
    [idle] = (each for each in sections["node"].figures if each.label == "idle memory of the control plane")
    sizes = sorted(SIZES | {measured})
    lines = [
        ["nodes", "unit", *(f"{size:,}" for size in sizes)],
        ["---", "---", *["---:"] * len(sizes)],
        ["source", "", *("measured" if size == measured else "computed" for size in sizes)],
    ]
    for label, (name, unit, divisor) in ROWS.items():
        fixed = idle.values[KNARR] if label == MEMORY else 0.0
        amounts = ((fixed + (values[label] - fixed) * size / measured) / divisor for size in sizes)
        lines.append([name, unit, *(report.number(float(f"{amount:.2g}")) for amount in amounts)])
    for mask in (24, 26):
        lines.append([f"pod ranges, a /{mask} for each node", "", *(_ranges(size, mask) for size in sizes)])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def _ranges(nodes: int, mask: int) -> str:
    bits = min(math.ceil(math.log2(nodes)), NODES_BITS_MAX)
    count = math.ceil(nodes / (1 << bits))
    return f"{count} of /{mask - bits}" if count > 1 else f"/{mask - bits}"
