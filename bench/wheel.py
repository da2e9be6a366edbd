"""The server CPU time of rates.py for a source build and for the wheel in dist/, each beside that of Kubernetes.

The two builds take turns, and their figures are medians.
"""

from __future__ import annotations

import platform
import subprocess
import sys
import zipfile
from pathlib import Path
from statistics import median

from bench.harness.results import CORE_PATHS, KUBERNETES, Figure, Unavailable, is_same_code
from bench.rates import WORKLOADS, kload, run
from tests.support.peer import Peer
from tests.support.programs import ROOT
from tests.support.sides import Knarr, Side

ROUNDS = 3
STAMP = "knarr/_build.txt"


def find() -> Path | None:
    """The wheel for this machine that was built from the Rust sources of HEAD."""
    for wheel in (ROOT / "dist").glob(f"knarr-*{platform.machine()}.whl"):
        with zipfile.ZipFile(wheel) as archive:
            stamp = archive.read(STAMP).decode().split() if STAMP in archive.namelist() else []
        if stamp and is_same_code(stamp[0], CORE_PATHS):
            return wheel
    return None


def install(directory: Path) -> Path:
    """Returns the wheel's `knarr`. Raises Unavailable."""
    if (wheel := find()) is None:
        raise Unavailable("dist/ has no wheel of this code for this machine; run `sh deploy/package.sh --optimize`")
    subprocess.run([sys.executable, "-m", "venv", directory], check=True)
    subprocess.run([directory / "bin" / "pip", "install", "--disable-pip-version-check", "-q", wheel], check=True)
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
        figures.append(Figure(workload.label, f"us/{workload.unit}", {KUBERNETES: peer[at]} | used))
    return figures
