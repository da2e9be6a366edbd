"""Runs `knarr load`, and returns its result."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.support.programs import Unavailable

Row = tuple[str, str, float]

HARNESS_NICENESS = -10


def raise_priority(pid: int) -> None:
    """The harness stands for thousands of machines. With the share of one process, requests would queue inside it, and
    that time would count against the servers. Needs root."""
    os.setpriority(os.PRIO_PROCESS, pid, HARNESS_NICENESS)
    with suppress(FileNotFoundError):  # With this file, the kernel divides its time among sessions first: sched(7).
        Path(f"/proc/{pid}/autogroup").write_text(str(HARNESS_NICENESS))


def load(kubeconfig: Path, arguments: Sequence[str], environment: Mapping[str, str] | None = None) -> dict[str, Any]:
    """The result of a run that has done all its steps. Its gaps are printed: a rate of "as fast as possible" is one."""
    knarr = str(Path(sys.executable).with_name("knarr"))
    command = [knarr, "load", *arguments, "-o", "json", "--kubeconfig", str(kubeconfig), "--yes-load-this-server"]
    variables = {**os.environ, **(environment or {})}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, start_new_session=True) as run:
        try:
            assert run.stdout is not None
            raise_priority(run.pid)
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
