"""The server's CPU time for the requests of rates.py: the wheel in dist/ beside a source build."""

import platform
import subprocess
import sys
import zipfile
from pathlib import Path

from bench.harness.results import CORE_PATHS, SOURCE_BUILD, Figure, Unavailable, is_same_code
from bench.rates import kload
from bench.server_cpu import measure_builds
from tests.support.programs import ROOT
from tests.support.sides import Knarr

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


def measure(directory: Path) -> list[Figure]:
    kload()
    return measure_builds(directory, {SOURCE_BUILD: Knarr(directory).command, "wheel": install(directory / "venv")})
