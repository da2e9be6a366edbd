"""Nodes with the same number of pods each. Measures how fast pods become Ready, then a quiet time, then a kill
and restart of the API server.

A scenario for `knarr load`. `python -m tools scale` runs it for several sizes and records the figures.
"""

import os

from knarr.load.script import Load

STEADY_SECONDS = 30
# after the kill, writes go on long enough for a server that loads its pods as slowly as this
WRITE_SECONDS_MIN, SLOWEST_LOADED_PER_SECOND = 8, 10_000
TIMEOUT = 3600

nodes = int(os.environ.get("SCALE_NODES", "1000"))
pods = nodes * int(os.environ.get("SCALE_PODS", "10"))
watches = int(os.environ.get("SCALE_WATCHES", "18"))
renewal = float(os.environ.get("SCALE_RENEWAL", "10"))
namespaces = 10
place_all_pods = False
rate = 10_000  # as fast as the server responds

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "pod"},
    "spec": {
        "terminationGracePeriodSeconds": 1,
        "containers": [
            {
                "name": "pause",
                "image": "registry.k8s.io/pause:3.10",
                "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}},
            }
        ],
    },
}
SETTINGS = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}


async def steps(load: Load) -> None:
    await load.step("create", object=POD, count=pods)
    await load.step("wait", of="pod", timeout=TIMEOUT)
    await load.step("pause", duration=STEADY_SECONDS)
    if os.environ.get("SCALE_KILL"):
        seconds = WRITE_SECONDS_MIN + pods / SLOWEST_LOADED_PER_SECOND
        writes = {"churn": {"object": SETTINGS, "rate": 10, "duration": seconds, "lifetime": 1}}
        await load.step("together", [writes, {"kill": {"process": "leader", "after": 2}}])
