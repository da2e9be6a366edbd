"""The time from a built package to a served page, as run.sh measures it."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from bench.harness.results import KNARR, Figure, Unavailable
from tests.support.programs import ROOT


def measure(_directory: Path) -> list[Figure]:
    architecture = subprocess.run(["dpkg", "--print-architecture"], capture_output=True, text=True, check=True).stdout
    packages = sorted((ROOT / "dist").glob(f"knarr_*_{architecture.strip()}.deb"))
    if not packages:
        raise Unavailable("there is no package in dist/; build it with `sh deploy/package.sh`")
    done = subprocess.run(
        ["sh", ROOT / "bench" / "install" / "run.sh", packages[-1]], stdout=subprocess.PIPE, text=True, check=True
    )
    steps = re.findall(r"^(.+?) +([\d.]+) s$", done.stdout, re.M)
    return [Figure(step, "s", {KNARR: float(seconds)}) for step, seconds in steps]
