"""Runs `knarr load`, and returns its result."""

import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.support.programs import Unavailable

Row = tuple[str, str, float]


def load(kubeconfig: Path, arguments: Sequence[str]) -> dict[str, Any]:
    """The result of a run that has done all its steps. Its gaps are printed: a rate of "as fast as possible" is one."""
    knarr = str(Path(sys.executable).with_name("knarr"))
    command = [knarr, "load", *arguments, "-o", "json", "--kubeconfig", str(kubeconfig), "--yes-load-this-server"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as run:
        try:
            assert run.stdout is not None
            line = run.stdout.readline()
        finally:
            run.kill()  # its objects are deleted with the cluster
    if not line:
        raise SystemExit("error: the run gave no result; see above")
    result: dict[str, Any] = json.loads(line)
    if result["stopped"]:
        raise SystemExit(f"error: the run stopped early: {result['stopped']}")
    for gap in result["gaps"]:
        print(f"gap: {gap}", file=sys.stderr)
    return result


def pod_latencies(result: Mapping[str, Any]) -> dict[str, float]:
    """The 99th percentiles in ms, by verb. Raises Unavailable if the run has a gap, or too many failures."""
    latencies = {call["verb"]: call["p99_ms"] for call in result["calls"] if call["resource"] == "pods"}
    if result["gaps"] or None in latencies.values():
        raise Unavailable(f"no valid latencies: {latencies}, gaps {result['gaps']}, failures {result['errors']}")
    return latencies
