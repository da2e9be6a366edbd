"""The duration of envtest's `Environment.Start`, and the memory of the two processes that it starts. knarr's stand-ins
and the real programs take turns. The last column is a control plane inside a test's process: the time from
`Cluster()` to a created Pod, without imports, and the growth of the process's memory."""

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from bench.harness.results import KNARR, KUBERNETES, Figure, Unavailable, column
from tests.peers.suites.clusters import envtest_variables
from tests.peers.suites.go_suites import build_program
from tests.support.processes import MB, cpu_seconds, median, settled_bytes, with_children

ROUNDS = 3
ROWS = (("start", "s"), ("CPU time of the start", "s"), ("memory", "MB"))
EMBEDDED_ROUNDS = 5
EMBEDDED_PROGRAM = """
import json, os, time
from knarr import Cluster
from tests.support.processes import resident_bytes
spec = {"containers": [{"name": "c", "image": "i"}]}
pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec}
before = resident_bytes([os.getpid()])
with Cluster():
    pass  # the first one imports the kinds
began = time.perf_counter()
with Cluster() as cluster:
    cluster.client.create(pod)
    taken = time.perf_counter() - began
    print(json.dumps([taken, resident_bytes([os.getpid()]) - before]))
"""


def measure(directory: Path) -> list[Figure]:
    program = directory / "start"
    build_program(Path(__file__).with_name("main.go"), program)
    home = {"HOME": str(directory), "TMPDIR": str(directory)}
    variables = {side: home | envtest_variables(side, directory / side) for side in (KUBERNETES, KNARR)}
    rounds = [{side: start_once(program, variables[side]) for side in variables} for _ in range(ROUNDS)]
    seconds, size = measure_embedded()
    return [
        Figure(label, unit, {side: median(each[side][row] for each in rounds) for side in variables})
        for row, (label, unit) in enumerate(ROWS)
    ] + column("`Cluster()`", [("start", "s", seconds), ("memory", "MB", size / MB)])


def start_once(program: Path, variables: Mapping[str, str]) -> tuple[float, float, float]:
    """One value for each of ROWS."""
    with subprocess.Popen([program], env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as suite:
        assert suite.stdout is not None
        if not (seconds := suite.stdout.readline()):
            raise Unavailable(f"envtest cannot start the programs in {variables['KUBEBUILDER_ASSETS']}")
        pids = [pid for pid in with_children([suite.pid]) if pid != suite.pid]
        return float(seconds), cpu_seconds(pids), settled_bytes(pids) / MB


def measure_embedded() -> tuple[float, float]:
    """(seconds, bytes), medians of processes of their own."""
    found = []
    for _ in range(EMBEDDED_ROUNDS):
        done = subprocess.run([sys.executable, "-c", EMBEDDED_PROGRAM], capture_output=True, text=True, check=True)
        found.append(json.loads(done.stdout))
    return median([seconds for seconds, _ in found]), median([size for _, size in found])
