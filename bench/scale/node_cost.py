"""What 20,000 nodes cost three masters, beside the last release: a quiet time, and the death of the leader.

Both releases get the same simulated nodes, which follow the interval that their masters announce.
"""

from __future__ import annotations

from pathlib import Path

from bench.harness.results import KNARR, RELEASE, Figure, column
from bench.masters import COMMAND
from bench.release import release
from bench.scale import failover
from bench.scale.measure import PODS_PER_NODE

NODES = 20_000


def measure(directory: Path) -> list[Figure]:
    figures = []
    for name, command in {RELEASE: str(release()), KNARR: COMMAND}.items():
        (directory / name).mkdir()
        rows = failover.measure(directory / name, NODES, PODS_PER_NODE, command=command, has_restarts=False)
        figures += column(name, rows)
    return figures
