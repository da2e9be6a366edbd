"""What one object costs a node, at a tenth of its limit and at the limit: the agent, the network and the log store.

Each measurement runs in a process of its own and, as root, in an empty network namespace.
"""

import gc
import multiprocessing
import os
import pkgutil
import resource
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import NamedTuple

from knarr.kits.system import netns

from tests.support.processes import peak_bytes

GROWTH_MAX = 15
MEMORY_MB_MAX = 100
ROUNDS = 3
RESOLUTION_MS = 1.0
"""Shorter times are mostly noise, and count as this."""


@dataclass(frozen=True)
class NodeShape:
    """`prepare(items, empty directory)` builds an input, and returns the work that is measured."""

    items_max: int
    prepare: Callable[[int, Path], Callable[[], object]]


class Cost(NamedTuple):
    cpu_ms: float
    memory_mb: float


@dataclass(frozen=True)
class NodeGrowth:
    part: str
    shape: str
    items: int
    small_ms: float
    large_ms: float
    memory_mb: float

    @property
    def factor(self) -> float:
        return self.large_ms / max(self.small_ms, RESOLUTION_MS)

    @property
    def is_within_limits(self) -> bool:
        return self.factor <= GROWTH_MAX and self.memory_mb <= MEMORY_MB_MAX


@cache
def shapes() -> dict[str, dict[str, NodeShape]]:
    """The `SHAPES` of each file `PART_shapes.py`, by part."""
    modules = sorted(path.stem for path in Path(__file__).parent.glob("*_shapes.py"))
    return {name.removesuffix("_shapes"): pkgutil.resolve_name(f"{__package__}.{name}:SHAPES") for name in modules}


def growths(only: str = "", rounds: int = ROUNDS) -> Iterator[NodeGrowth]:
    for part, named in shapes().items():
        for label, shape in named.items():
            if only not in f"{part}: {label}":
                continue
            tenth = max(shape.items_max // 10, 1)
            small, large = (_least_cost(part, label, items, rounds) for items in (tenth, shape.items_max))
            yield NodeGrowth(part, label, shape.items_max, small.cpu_ms, large.cpu_ms, large.memory_mb)


def _least_cost(part: str, label: str, items: int, rounds: int) -> Cost:
    costs = []
    for _ in range(rounds):
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as child:
            costs.append(child.submit(_cost, part, label, items).result())
    return Cost(min(each.cpu_ms for each in costs), max(each.memory_mb for each in costs))


def _cost(part: str, label: str, items: int) -> Cost:
    network = netns.inside_new_namespace() if os.geteuid() == 0 else nullcontext()
    with network, tempfile.TemporaryDirectory(prefix="knarr-scaling-") as directory:
        work = shapes()[part][label].prepare(items, Path(directory))
        gc.freeze()  # otherwise the first full collection copies the parent's heap
        Path("/proc/self/clear_refs").write_text("5")  # resets the peak
        memory_mb, cpu_ms = _peak_mb(), _cpu_ms()
        work()
        return Cost(_cpu_ms() - cpu_ms, _peak_mb() - memory_mb)


def _cpu_ms() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (time.process_time() + children.ru_utime + children.ru_stime) * 1000


def _peak_mb() -> float:
    return peak_bytes(os.getpid()) / 1e6
