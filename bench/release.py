"""The builds of earlier releases, which benchmarks compare this checkout with."""

import compileall
import subprocess
from pathlib import Path

from bench.harness.results import RELEASE
from tests.support.programs import ROOT


def release(number: str = RELEASE) -> Path:
    """Its `knarr`, which is built the first time."""
    command: list[str | Path] = ["sh", ROOT / "tests/programs/release.sh", number]
    return Path(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip())


def compile_python(number: str) -> None:
    """Compiles the Python of this checkout and of a release, as an installed package has it."""
    for checkout in (ROOT, release(number).parents[2]):
        compileall.compile_dir(checkout / "python" / "knarr", quiet=1)
