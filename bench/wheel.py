"""The server CPU time of rates.py for a source build and for the wheel in dist/, each beside that of Kubernetes.

The two builds take turns, and their figures are medians.
"""

from __future__ import annotations

import platform
import subprocess
import sys
from pathlib import Path
from statistics import median

from bench.harness.results import KUBERNETES, Figure, Unavailable
from bench.rates import WORKLOADS, kload, run
from tests.support.peer import Peer
from tests.support.programs import ROOT
from tests.support.sides import Knarr, Side

ROUNDS = 3


def install(directory: Path) -> Path:
    """Returns the wheel's `knarr`. Raises Unavailable."""
    wheels = sorted((ROOT / "dist").glob(f"knarr-*{platform.machine()}.whl"))
    if not wheels:
        raise Unavailable("dist/ has no wheel for this machine; run `sh deploy/package.sh --optimize`")
    subprocess.run([sys.executable, "-m", "venv", directory], check=True)
    subprocess.run([directory / "bin" / "pip", "install", "--disable-pip-version-check", "-q", wheels[-1]], check=True)
    return directory / "bin" / "knarr"


def server_us(side: Side) -> list[float]:
    with side.running():
        return [run(side, workload).server_us for workload in WORKLOADS]


def measure(directory: Path) -> list[Figure]:
    kload()
    commands = {"source build": Knarr(directory).command, "wheel": install(directory / "venv")}
    rounds: dict[str, list[list[float]]] = {name: [] for name in commands}
    peer = server_us(Peer(directory / "peer"))
    for turn in range(ROUNDS):
        for number, (name, command) in enumerate(commands.items()):
            side = Knarr(directory / f"knarr-{number}-{turn}")
            side.command = command
            rounds[name].append(server_us(side))
    figures = []
    for at, workload in enumerate(WORKLOADS):
        used = {name: median(each[at] for each in runs) for name, runs in rounds.items()}
        ratios = {f"Kubernetes / {name}": peer[at] / value for name, value in used.items()}
        figures.append(Figure(workload.label, f"us/{workload.unit}", {KUBERNETES: peer[at]} | used | ratios))
    return figures
