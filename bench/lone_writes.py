"""Writes that arrive one at a time, on one master and on three, beside the last release.

Both releases run at the same time, and get short bursts in turn, because a machine's speed drifts. Each figure is a
median. CPU time and sleeps are those of all masters' servers together.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.harness.results import KNARR, RELEASE, Figure
from bench.masters import COMMAND, Host, three
from bench.rates import Rate, client_go_writes, kload, run
from bench.release import release
from tests.support.http2 import Connection

ROUNDS = 21
REQUESTS = 200


@dataclass(frozen=True)
class Masters:
    """The masters of a cluster, and the one that gets the requests."""

    name: str
    entrance: Host
    hosts: list[Host]

    @property
    def url(self) -> str:
        return f"https://{self.entrance.address}:{self.entrance.port}"

    @property
    def pki(self) -> Path:
        return self.entrance.data_dir / "pki"

    def connect(self) -> Connection:
        return self.entrance.connect()

    def serving(self) -> list[int]:
        states = [json.loads((host.data_dir / "run" / "state.json").read_bytes()) for host in self.hosts]
        return [int(state["roles"]["server"]["pid"]) for state in states]


@contextmanager
def one_master(directory: Path, command: str, first_number: int) -> Iterator[list[Masters]]:
    lone = Host("lone", first_number, directory, command)
    try:
        lone.begin("up", "--detach")
        yield [Masters("one master", lone, [lone])]
    finally:
        lone.knarr("down", "--purge")


@contextmanager
def three_masters(directory: Path, command: str, first_number: int) -> Iterator[list[Masters]]:
    with three(directory, command=command, first_number=first_number) as group:
        leader = group.leader()
        follower = next(host for host in group.masters if host != leader)
        yield [
            Masters("three, at the leader", leader, group.masters),
            Masters("three, at a follower", follower, group.masters),
        ]


def compare(sides: dict[str, Masters], prefix: str) -> list[Figure]:
    """sides: by release. prefix: of the pods' names."""
    rates: defaultdict[tuple[str, str], list[Rate]] = defaultdict(list)
    for turn in range(ROUNDS):
        create, patch, _lease = client_go_writes(1, REQUESTS, prefix=f"{prefix}-{turn}")
        for what, workload in {"create": create, "status patch": patch}.items():
            for name in sorted(sides, reverse=turn % 2 == 1):
                rates[f"{sides[name].name}, {what}", name].append(run(sides[name], workload))
    figures = []
    for (label, name), runs in rates.items():
        figures += [
            Figure(f"{label}: CPU", "us", {name: median(each.server_us for each in runs)}),
            Figure(f"{label}: latency", "ms", {name: median(each.median_ms for each in runs)}),
            Figure(f"{label}: sleeps", "", {name: median(each.sleeps for each in runs)}),
        ]
    return figures


def measure(directory: Path) -> list[Figure]:
    kload()
    figures = []
    for start in (one_master, three_masters):
        with start(directory / RELEASE, str(release()), 1) as old, start(directory / KNARR, COMMAND, 5) as new:
            for number, pair in enumerate(zip(old, new, strict=True)):
                figures += compare(dict(zip((RELEASE, KNARR), pair, strict=True)), f"lone{number}")
    return figures
