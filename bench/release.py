"""The figures of node.py beside those of the last release, so that new features do not grow a small cluster unnoticed.

The two take turns, and each figure is a median. Both have their Python compiled, as an installed package has.
"""

from __future__ import annotations

import compileall
import subprocess
from collections import defaultdict
from pathlib import Path
from statistics import median

from bench.harness.isolation import isolated
from bench.harness.results import KNARR, RELEASE, Figure
from bench.node import measure_side
from tests.support.programs import ROOT, program
from tests.support.sides import Knarr

ROUNDS = 3


def release(number: str = RELEASE) -> Path:
    """Its `knarr`, which is built the first time."""
    command: list[str | Path] = ["sh", ROOT / "tests/programs/release.sh", number]
    return Path(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip())


def compile_python(number: str) -> None:
    """Of this checkout and of a release."""
    for checkout in (ROOT, release(number).parents[2]):
        compileall.compile_dir(checkout / "python" / "knarr", quiet=1)


def measure(directory: Path) -> list[Figure]:
    program("kubectl")
    compile_python(RELEASE)
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    values: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)
    for turn in range(ROUNDS):
        for name in (RELEASE, KNARR):
            side = Knarr(directory / f"{name}-{turn}")
            side.name = name
            if name == RELEASE:
                side.command = release()
            for figure in measure_side(side):
                values[figure.label, figure.unit, name].append(figure.values[name])
            values["start until pods can be created", "s", name].append(side.working_s)
    return [Figure(label, unit, {name: median(each)}) for (label, unit, name), each in values.items()]
