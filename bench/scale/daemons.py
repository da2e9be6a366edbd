"""A DaemonSet with a Service is rolled out on three masters, once with ten times the nodes: the masters' CPU time.

Nodes cost CPU time even without a rollout: they renew their Leases, and get a tick of the feed while endpoints change.
That part is measured with one endpoint that changes all the time, and is subtracted.
"""

import asyncio
import time
from functools import partial
from pathlib import Path

from knarr.load import workloads
from knarr.load.scenario import Create, Rollout, Wait

from bench.harness.isolation import isolated
from bench.harness.results import Figure, column
from bench.scale import usage
from bench.scale.cluster import LoadedCluster, Setup, loaded_cluster, wait_for_controllers

NODES = 500
FACTOR = 10
BASELINE_SECONDS = 15
CHANGE_SECONDS = 0.5  # shorter than any tick
WAIT_SECONDS_MAX = 1800
OWN_COST = "CPU of the masters for the rollout itself"


def measure(directory: Path, nodes: int = NODES) -> list[Figure]:
    figures = []
    for size in (nodes, FACTOR * nodes):
        (folder := directory / str(size)).mkdir()
        figures += isolated(partial(measure_size, nodes=size), folder)
    small, large = (each.values for each in figures if each.label == OWN_COST)
    growth = sum(large.values()) / sum(small.values())
    return [*figures, Figure("the same, relative to the smaller cluster", "", dict.fromkeys(large, growth))]


def measure_size(directory: Path, nodes: int) -> list[Figure]:
    async def run() -> list[Figure]:
        async with loaded_cluster(directory, Setup(nodes, pods=0)) as cluster:
            return await _roll_out(cluster)

    return asyncio.run(run())


async def _regular_cores(cluster: LoadedCluster) -> float:
    service = usage.ChangingService(cluster)
    await service.create()
    measuring = asyncio.create_task(usage.cores(cluster, BASELINE_SECONDS, *usage.ROLES))
    while not measuring.done():
        await service.replace_endpoint()
        await asyncio.sleep(CHANGE_SECONDS)
    return measuring.result()


async def _roll_out(cluster: LoadedCluster) -> list[Figure]:
    steps, name = cluster.steps, workloads.DAEMON_SET
    ready = Wait(of=name, timeout=WAIT_SECONDS_MAX)
    await steps.run_step(Create(object=workloads.service(name) | {"metadata": {"name": "daemons"}}, count=1, rate=1))
    await steps.run_step(Create(object=workloads.daemon_set(), count=1, rate=1))
    await steps.run_step(ready)
    await wait_for_controllers(cluster.masters, WAIT_SECONDS_MAX)
    regular_cores = await _regular_cores(cluster)
    used, began = usage.cpu_seconds(cluster, *usage.ROLES), time.monotonic()
    await steps.run_step(Rollout(of=name, rate=1))
    await steps.run_step(ready)
    await wait_for_controllers(cluster.masters, WAIT_SECONDS_MAX)
    seconds, cpu_seconds = time.monotonic() - began, usage.cpu_seconds(cluster, *usage.ROLES) - used
    rows = [
        ("until the pods are replaced and the controllers idle", "s", seconds),
        ("CPU of the masters", "s", cpu_seconds),
        ("of that, for Leases and the feed's ticks", "s", regular_cores * seconds),
        (OWN_COST, "s", cpu_seconds - regular_cores * seconds),
    ]
    return column(f"{cluster.nodes.count:,} nodes", rows)
