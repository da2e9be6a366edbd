"""The server's CPU time for a request, and for one with ten times the input.

usage: python -m bench.limits.scaling [--peer | --node [--rounds N]] [PART_OF_A_NAME]

Prints a line for each shape, and last all of them as JSON. Exits with 1 if a shape grows more than 25-fold.
With --node, it measures what objects cost a node instead. The bounds are then 15-fold, and 100 MB.
"""

import argparse
import http.client
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.limits import node
from bench.limits.api import Session, User
from bench.limits.fields import generated
from bench.limits.shapes import NAMESPACE, SHAPES, Shape
from tests.support.peer import Peer
from tests.support.processes import exit_on_sigterm
from tests.support.sides import Knarr, Side

ITEMS = 500
ROUNDS = 3
# Sorting and the processor's caches make linear work grow by up to 20; quadratic work grows by up to 100.
GROWTH_MAX = 25


@dataclass(frozen=True)
class Growth:
    shape: str
    code: int
    small_ms: float
    large_ms: float

    @property
    def factor(self) -> float:
        return self.large_ms / self.small_ms


def cpu_ms(pids: list[int]) -> float:
    """By the processes' CPU clocks (clock_getcpuclockid(3)), which include threads that have ended."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids) * 1000


def cost(session: Session, pids: list[int], shape: Shape, name: str, items: int) -> tuple[int, float]:
    """The response's code, and the least CPU time of some rounds, because the server also does other work."""
    *setup, request = shape(name, items)
    for step in setup:
        session.require(step)
    rounds = []
    for _ in range(ROUNDS):
        before = cpu_ms(pids)
        code, body = session.send(request)
        if not code:
            raise RuntimeError(f"{request.method} {request.path[:200]}: {body!r}")
        rounds.append(cpu_ms(pids) - before)
    return code, min(rounds)


def growths(side: Side, only: str = "") -> Iterator[Growth]:
    http.client._MAXHEADERS = 1_000  # type: ignore[attr-defined]  # each warning is a header
    session, pids = Session(User(side.address, side.port, side.pki)), side.serving()
    session.tenant(NAMESPACE)
    for number, (label, shape) in enumerate((generated(session) | SHAPES).items()):
        if only in label:
            _, small = cost(session, pids, shape, f"small{number}", ITEMS)
            code, large = cost(session, pids, shape, f"large{number}", 10 * ITEMS)
            yield Growth(label, code, small, large)
    session.close()


def print_node(only: str, rounds: int) -> int:
    found = []
    for one in node.growths(only, rounds):
        found.append(one)
        cost = f"{one.small_ms:7.1f} ms {one.large_ms:8.1f} ms {one.factor:5.1f}x {one.memory_mb:5.0f} MB"
        print(f"{cost} {one.items:7} {one.part}: {one.shape}", flush=True)
    print(json.dumps([asdict(one) for one in found]))
    return int(not all(one.is_within_limits for one in found))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    subject = parser.add_mutually_exclusive_group()
    subject.add_argument("--peer", action="store_true", help="measure kube-apiserver")
    subject.add_argument("--node", action="store_true", help="measure the agent, the network and the log store")
    parser.add_argument("--rounds", type=int, default=node.ROUNDS, help="with --node: the least of this many counts")
    parser.add_argument("only", nargs="?", default="")
    arguments = parser.parse_args()
    found = []
    exit_on_sigterm()
    if arguments.node:
        return print_node(arguments.only, arguments.rounds)
    with tempfile.TemporaryDirectory(prefix="knarr-scaling-") as directory:
        side = (Peer if arguments.peer else Knarr)(Path(directory) / "cluster")
        with side.running():
            for one in growths(side, arguments.only):
                found.append(one)
                print(
                    f"{one.small_ms:7.1f} ms {one.large_ms:8.1f} ms {one.factor:5.0f}x {one.code} {one.shape}",
                    flush=True,
                )
    print(json.dumps([asdict(one) for one in found]))
    return int(any(one.factor > GROWTH_MAX for one in found))


if __name__ == "__main__":
    sys.exit(main())
