"""A control plane inside a test's process: the time from `Cluster()` to a created Pod, without imports, and the
growth of the process's memory. It is compared with kube-apiserver and etcd, which envtest starts."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from bench.harness.results import KNARR, KUBERNETES, Figure
from tests.support.peer import Peer
from tests.support.processes import MB, median, settled_bytes

ROUNDS = 5
PROGRAM = """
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
    with Peer(directory / "peer", controllers=False).running() as peer:
        peer_size = settled_bytes(peer.serving())
    seconds, size = measure_start()
    return [
        Figure("start", "s", {KUBERNETES: peer.ready_s, KNARR: seconds}),
        Figure("memory", "MB", {KUBERNETES: peer_size / MB, KNARR: size / MB}),
    ]


def measure_start() -> tuple[float, float]:
    """(seconds, bytes), medians of processes of their own."""
    found = []
    for _ in range(ROUNDS):
        done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
        found.append(json.loads(done.stdout))
    return median([seconds for seconds, _ in found]), median([size for _, size in found])
