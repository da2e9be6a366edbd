"""The server's CPU time for the requests of rates.py, beside that of Kubernetes and of the last release."""

from collections.abc import Mapping
from pathlib import Path
from statistics import median

from bench.harness.results import KNARR, KUBERNETES, RELEASE, Figure
from bench.rates import WORKLOADS, kload, run
from bench.release import release
from tests.support.peer import Peer
from tests.support.sides import Knarr, Side

ROUNDS = 3


def measure_side(side: Side, name: str) -> list[Figure]:
    with side.running():
        return [Figure(each.label, f"us/{each.unit}", {name: run(side, each).server_us}) for each in WORKLOADS]


def measure_builds(directory: Path, commands: Mapping[str, Path]) -> list[Figure]:
    """commands: the `knarr` of each column. They take turns, and their figures are medians."""
    rounds: dict[str, list[list[Figure]]] = {name: [] for name in commands}
    for turn in range(ROUNDS):
        for number, (name, command) in enumerate(commands.items()):
            side = Knarr(directory / f"knarr-{number}-{turn}")
            side.command = command
            rounds[name].append(measure_side(side, name))
    return [
        Figure(same[0].label, same[0].unit, {name: median(each.values[name] for each in same)})
        for name, runs in rounds.items()
        for same in zip(*runs, strict=True)
    ]


def measure(directory: Path) -> list[Figure]:
    kload()
    commands = {f"{KNARR} {RELEASE}": release(), KNARR: Knarr(directory).command}
    return measure_side(Peer(directory / "peer"), KUBERNETES) + measure_builds(directory, commands)
