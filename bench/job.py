"""One Job of 100,000 pods on hollow nodes, from its creation to its end.

API server, scheduler, controllers and nodes share this process. Each pod ends a moment after it became Ready.
PODS=N: another number of pods.
"""

from __future__ import annotations

import os
import resource
import sys
import time
from pathlib import Path
from typing import Any

from knarr import Cluster

from bench.harness.results import KNARR, Figure, Unavailable, column

PODS, AT_ONCE, NODE_PODS = 100_000, 5_000, 100
LOOK_SECONDS = 5.0
SECONDS_MAX = 3600.0


def job(pods: int, at_once: int) -> dict[str, Any]:
    ends = {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": "0.1"}
    template = {
        "metadata": {"annotations": ends},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "work:1"}]},
    }
    spec = {"completions": pods, "parallelism": at_once, "completionMode": "Indexed", "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": spec}


def measure(_directory: Path) -> list[Figure]:
    pods = int(os.environ.get("PODS", PODS))
    at_once = min(pods, AT_ONCE)
    before = time.process_time()
    with Cluster() as cluster:
        cluster.add_nodes(max(1, 2 * at_once // NODE_PODS), cpu=64)
        began = time.monotonic()
        cluster.client.create(job(pods, at_once))
        while time.monotonic() - began < SECONDS_MAX:
            time.sleep(LOOK_SECONDS)
            status = cluster.client.get("job", "work").status
            done = status.get("succeeded", 0)
            print(f"{done} succeeded, {status.get('active', 0)} active", file=sys.stderr)
            if any(each["type"] == "Complete" for each in status.get("conditions") or ()):
                break
        else:
            raise Unavailable("the Job did not end")
        seconds, cpu = time.monotonic() - began, time.process_time() - before
        assert (done, status.completedIndexes) == (pods, f"0-{pods - 1}"), status
    rows = [
        (f"a Job of {pods:,} pods, {at_once:,} at once", "s", seconds),
        ("CPU time of control plane and nodes", "s", cpu),
        ("their peak memory", "MiB", resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024),
    ]
    return column(KNARR, rows)
