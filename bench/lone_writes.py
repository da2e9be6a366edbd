"""Writes that arrive one at a time, on one master and on three, beside the last release.

The releases take turns, and each figure is a median. CPU time and sleeps are those of all masters' servers together.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.harness.results import KNARR, RELEASE, Figure
from bench.masters import COMMAND, Host, three
from bench.rates import Rate, client_go_writes, kload, run
from bench.release import release
from tests.support.http2 import Connection

ROUNDS = 3
REQUESTS = 2000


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


def clusters(directory: Path, command: str) -> Iterator[Masters]:
    """Each cluster runs until the next is asked for."""
    lone = Host("lone", 0, directory, command)
    try:
        lone.begin("up", "--detach")
        yield Masters("one master", lone, [lone])
    finally:
        lone.knarr("down", "--purge")
    with three(directory, command=command) as group:
        leader = group.leader()
        follower = next(host for host in group.masters if host != leader)
        yield Masters("three, at the leader", leader, group.masters)
        yield Masters("three, at a follower", follower, group.masters)


def measure_build(directory: Path, command: str) -> Iterator[tuple[str, Rate]]:
    for number, masters in enumerate(clusters(directory, command)):
        create, patch, _lease = client_go_writes(1, REQUESTS, prefix=f"lone{number}")
        yield f"{masters.name}: create", run(masters, create)
        yield f"{masters.name}: status patch", run(masters, patch)


def measure(directory: Path) -> list[Figure]:
    kload()
    commands = {RELEASE: str(release()), KNARR: COMMAND}
    rates: defaultdict[tuple[str, str], list[Rate]] = defaultdict(list)
    for turn in range(ROUNDS):
        for name, command in commands.items():
            for label, rate in measure_build(directory / f"{name}-{turn}", command):
                rates[label, name].append(rate)
    figures = []
    for (label, name), runs in rates.items():
        figures += [
            Figure(f"{label}: server CPU", "us", {name: median(each.server_us for each in runs)}),
            Figure(f"{label}: latency", "ms", {name: median(each.median_ms for each in runs)}),
            Figure(f"{label}: sleeps", "", {name: median(each.sleeps for each in runs)}),
        ]
    return figures
