"""The start of a cluster without containers, beside that of the first release. They take turns; figures are medians."""

from __future__ import annotations

from pathlib import Path
from statistics import median

from bench.harness.results import FIRST_RELEASE, KNARR, Figure
from bench.release import compile_python, release
from tests.support.sides import Knarr

ROUNDS = 9


def measure(directory: Path) -> list[Figure]:
    commands = {FIRST_RELEASE: release(FIRST_RELEASE), KNARR: Knarr(directory).command}
    compile_python(FIRST_RELEASE)
    sides: dict[str, list[Knarr]] = {name: [] for name in commands}
    for turn in range(ROUNDS):
        for name, command in commands.items():
            side = Knarr(directory / f"{name}-{turn}")
            side.command = command
            with side.running():
                sides[name].append(side)
    return [
        Figure(label, "s", {name: median(getattr(side, field) for side in runs) for name, runs in sides.items()})
        for label, field in (("start until /readyz", "ready_s"), ("start until pods can be created", "working_s"))
    ]
