"""`python -m tools scale`: runs failover.py for several numbers of nodes, each with a new cluster."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.harness import results
from bench.harness.isolation import isolated
from bench.harness.main import run
from bench.harness.results import RELEASE, Figure
from bench.masters import COMMAND
from bench.release import release
from bench.scale import failover
from bench.scale.cluster import Setup

PODS_PER_NODE = 10


@dataclass(frozen=True)
class Variant:
    """The options of the command."""

    pods: int
    failover: bool
    release: bool
    etcd: bool
    no_history: bool
    no_restarts: bool

    @property
    def flags(self) -> str:
        names = [name for name in ("release", "etcd", "no_history", "no_restarts") if getattr(self, name)]
        switches = "".join(f" --{name.replace('_', '-')}" for name in names)
        return f" --pods {self.pods}" * (self.pods != PODS_PER_NODE) + switches

    def title(self, nodes: int) -> str:
        """The heading of a run's column."""
        each = "1 pod each" if self.pods == 1 else f"{self.pods} pods each"
        variants = [each] * (self.pods != PODS_PER_NODE) + [RELEASE] * self.release + ["etcd"] * self.etcd
        return ", ".join([f"{nodes:,} nodes", *variants])


def main(sizes: Sequence[int], variant: Variant, record: bool) -> int:
    """Returns the exit code."""
    series, command = (
        ("failover", "python -m tools scale --failover") if variant.failover else ("scale", "python -m tools scale")
    )
    masters = str(release()) if variant.release else COMMAND
    codes = []
    for nodes in sizes:
        setup = Setup(nodes, variant.pods, masters, on_etcd=variant.etcd, has_history=not variant.no_history)
        measure = partial(isolated, partial(_measure, setup, variant))
        codes.append(run(f"{series}/{nodes}{variant.flags}", f"{command} {nodes}{variant.flags}", measure, record))
    return max(codes)


def _measure(setup: Setup, variant: Variant, directory: Path) -> list[Figure]:
    if variant.failover:
        # Nodes without a feed never return to a restarted master, so the last release would lose one without nodes.
        rows = failover.measure(directory, setup, has_restarts=not (variant.no_restarts or variant.release))
    else:
        rows = failover.measure_costs(directory, setup)
    return results.column(variant.title(setup.nodes), rows)
