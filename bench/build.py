"""Compares the first build of this checkout's HEAD with that of the last release, and times an edit.

usage: python -m bench.build

Both are built from nothing in a temporary directory, which takes about 45 minutes of CPU time. The part `build` of the
benchmarks builds only HEAD. Only the CPU times are meaningful on a busy machine.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report, results
from bench.harness.results import KNARR, RELEASE, Figure
from tests.support.programs import ROOT

BUILD = "BUILD_ONLY=1 sh deploy/up.sh"
REBUILD_AND_TEST = f"UNOPTIMIZED=knarr-kinds {BUILD} && .venv/bin/pytest tests/unit/apiserver/test_hooks.py"
EDITED_FILE = "rust/knarr-kinds/src/namespace.rs"
EDITED_TEXT = "this namespace may not be deleted"


def run(command: str, checkout: Path) -> None:
    """Run a shell command without any compiler cache that the caller has configured."""
    environment = os.environ | {"CARGO_TARGET_DIR": str(checkout / "target"), "RUSTC_WRAPPER": "", "UNOPTIMIZED": ""}
    subprocess.run(["sh", "-ec", command], cwd=checkout, env=environment, stdout=sys.stderr, check=True)


def children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def measure_command(label: str, column: str, command: str, checkout: Path) -> list[Figure]:
    cpu_before, start = children_cpu_seconds(), time.monotonic()
    run(command, checkout)
    return [
        Figure(f"{label}, CPU time", "s", {column: children_cpu_seconds() - cpu_before}),
        Figure(f"{label}, elapsed", "s", {column: time.monotonic() - start}),
    ]


def measure_build(commit: str, column: str, checkout: Path) -> list[Figure]:
    checkout.mkdir()
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=checkout, check=True)
    cpu_time, _ = measure_command("first build", column, BUILD, checkout)  # The elapsed time includes downloads.
    return [cpu_time]


def measure_edits(checkout: Path) -> list[Figure]:
    run(".venv/bin/pip install -q -r tests/requirements.txt", checkout)
    source = checkout / EDITED_FILE
    assert EDITED_TEXT in source.read_text()
    figures = []
    for label in ("first edit of knarr-kinds and a test", "next edit and a test"):
        source.write_text(source.read_text().replace(EDITED_TEXT, f"{EDITED_TEXT}!"))
        figures += measure_command(label, KNARR, REBUILD_AND_TEST, checkout)
    return figures


def measure(directory: Path) -> list[Figure]:
    return measure_build("HEAD", KNARR, directory / "head")


def main() -> None:
    releases = (ROOT / "docs" / "reference" / "compatibility.md").read_text()
    [commit] = re.findall(rf"^\| {re.escape(RELEASE)} \| `(\w+)`", releases, re.MULTILINE)
    with tempfile.TemporaryDirectory(prefix="knarr-build-") as directory:
        figures = measure(Path(directory))
        figures += measure_build(commit, RELEASE, Path(directory, "release"))
        figures += measure_edits(Path(directory, "head"))
    print(report.table(results.merged(figures)))


if __name__ == "__main__":
    if len(sys.argv) > 1:
        sys.exit(__doc__)
    main()
