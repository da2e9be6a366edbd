"""The sizing table of docs/reference/scale.md: a fixed part and a cost for each node, from the two largest
failover runs."""

import math
from collections.abc import Mapping
from typing import Final

from knarr.settings.parsing import NODES_BITS_MAX

from bench.harness import report
from bench.harness.results import Figure, Section

SIZES: Final = (5000, 30_000, 100_000)
ROWS: Final = {
    "quiet: CPU of the leader": ("CPU of a master", "cores", 1),
    "quiet: memory of the largest master": ("memory of a master", "GiB", 1024),
    "quiet: stored objects": ("stored objects", "GiB", 1024),
    "quiet: network traffic of all masters": ("network, all masters together", "Mbit/s", 1),
}
"""The label of a recorded figure to the row's label, its unit, and the divisor that gives this unit."""


def fit(amounts: Mapping[int, float]) -> tuple[float, float]:
    """The fixed part and the cost of a node, from the amounts at two numbers of nodes. A node costs its share of the
    larger run, and the fixed part is what that leaves of the smaller one. A line through both runs would follow their
    noise, and could promise far too little for large clusters."""
    (few, low), (many, high) = sorted(amounts.items())
    per_node = high / many
    return max(0.0, low - per_node * few), per_node


def table(sections: Mapping[str, Section]) -> str:
    """The sizing table, with the rows that both runs have. Raises LookupError if there are not two."""
    arguments = [key.removeprefix("failover/") for key in sections if key.startswith("failover/")]
    sizes = sorted(int(each) for each in arguments if each.isdigit())[-2:]
    if len(sizes) < 2:
        raise LookupError("a second failover run")
    runs = {nodes: sections[f"failover/{nodes}"] for nodes in sizes}
    values = {(nodes, each.label): sum(each.values.values()) for nodes, run in runs.items() for each in run.figures}
    figures = []
    for label, (name, unit, divisor) in ROWS.items():
        if all((nodes, label) in values for nodes in runs):
            fixed, per_node = fit({nodes: values[nodes, label] / divisor for nodes in runs})
            amounts = {"fixed part": fixed, "each 1,000 nodes": per_node * 1000}
            amounts |= {f"{size:,} nodes": fixed + per_node * size for size in SIZES}
            figures.append(Figure(name, unit, {column: float(f"{each:.2g}") for column, each in amounts.items()}))
    ranges = [
        report.line(f"pod ranges, a /{mask} for each node", "", "", "", *(_ranges(size, mask) for size in SIZES))
        for mask in (24, 26)
    ]
    source = f"Computed from the runs with {sizes[0]:,} and {sizes[1]:,} nodes above."
    return "\n".join([report.table(figures), *ranges, "", source])


def _ranges(nodes: int, mask: int) -> str:
    bits = min(math.ceil(math.log2(nodes)), NODES_BITS_MAX)
    count = math.ceil(nodes / (1 << bits))
    return f"{count} of /{mask - bits}" if count > 1 else f"/{mask - bits}"
