"""What 20,000 nodes cost three masters, beside the last release: a quiet time, and the death of the leader.

Both releases get the same simulated nodes, which follow the interval that their masters announce.
"""

from pathlib import Path

from bench.harness.results import KNARR, RELEASE, Figure, column
from bench.masters import COMMAND
from bench.release import release
from bench.scale import failover

NODES = 20_000
PODS_PER_NODE = 1  # Quiet pods cost no CPU time, and release 0.5 leaves too little of two cores to create ten.


def measure(directory: Path) -> list[Figure]:
    figures = []
    for name, command in {RELEASE: str(release()), KNARR: COMMAND}.items():
        (directory / name).mkdir()
        rows = failover.measure(directory / name, NODES, PODS_PER_NODE, command=command, has_restarts=False)
        figures += column(name, rows)
    return figures
