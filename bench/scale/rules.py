"""5,000 nodes, and pods without rules, spread over the nodes, and kept apart from each other: how many are created and
bound a second. The nodes report nothing meanwhile.

A scenario for `knarr load`. `python -m tools bench rules` runs it.
"""

from __future__ import annotations

from typing import Any

from knarr.load.script import Load

COUNT = 4000
ROUNDS = 3  # the first one warms up

nodes = 5000
watches = 3
namespaces = 1
place_all_pods = False
pod_start = 3600.0
rate = 10_000  # as fast as the server responds


def pod(name: str, **rules: Any) -> dict[str, Any]:
    """A pod, and its rules about others of its name."""
    requests = {"cpu": "10m", "memory": "10Mi"}
    container = {"name": "pause", "image": "registry.k8s.io/pause:3.10", "resources": {"requests": requests}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container], **rules},
    }


def together(name: str) -> dict[str, Any]:
    return {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": name}}}


async def steps(load: Load) -> None:
    for number in range(ROUNDS):
        plain, spread, apart = (f"{name}-{number}" for name in ("plain", "spread", "apart"))
        constraint = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **together(spread)}
        anti = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [together(apart)]}}
        for each in (pod(plain), pod(spread, topologySpreadConstraints=[constraint]), pod(apart, affinity=anti)):
            await load.step("create", object=each, count=COUNT)
            await load.step("wait", of=each["metadata"]["name"], until="bound")
