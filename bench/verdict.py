"""The CPU time of `knarr status --all` on a master with 1,000 hollow nodes and 10,000 pods.

One Deployment in a hundred fits on no node, so the verdict has a fault to explain. NODES=N: another number of nodes.
"""

import asyncio
import json
import os
import time
from pathlib import Path
from statistics import median
from typing import Any

from knarr import Client
from knarr.client import HttpClient, load_kubeconfig
from knarr.load.nodes import HollowNodes

from bench.harness.commands import time_command
from bench.harness.results import KNARR, Figure, Unavailable, column
from tests.support import processes
from tests.support.sides import Knarr

NODES, PODS_PER_NODE, REPLICAS = 1000, 10, 10
BROKEN_EVERY = 100
ROUNDS = 3
LOOK_SECONDS = 2.0
SECONDS_MAX = 600.0
CALM_SECONDS = 10
LABELS = {"hollow": "true"}


def deployment(number: int) -> dict[str, Any]:
    labels, cpu = {"app": f"web-{number}"}, "10m" if number % BROKEN_EVERY else "100"
    container = {"name": "c", "image": "web:1", "resources": {"requests": {"cpu": cpu}}}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": labels["app"]}, "spec": spec}


async def fill(client: Client, pods: int) -> int:
    """Create the Deployments, and wait for their pods. Returns how many of those cannot run."""
    numbers = range(pods // REPLICAS)
    broken = REPLICAS * len(numbers[::BROKEN_EVERY])
    deployments = [deployment(number) for number in numbers]
    for each in deployments:
        each["spec"]["template"]["spec"]["nodeSelector"] = LABELS
    await client.create(deployments)
    end = time.monotonic() + SECONDS_MAX
    while sum(each.status.get("availableReplicas", 0) for each in await client.list("deploy")) < pods - broken:
        if time.monotonic() > end:
            raise Unavailable("the pods did not become ready")
        await asyncio.sleep(LOOK_SECONDS)
    return broken


def time_verdict(side: Knarr, broken: int) -> tuple[float, ...]:
    """Seconds; CPU seconds of the command and of the master's processes; the command's peak MiB."""
    master = side.control() + side.node()
    before = processes.cpu_seconds_with_ended_children(master)
    output, (seconds, own, peak) = time_command(
        side.command, "status", "--all", "-o", "json", "--data-dir", side.folder
    )
    served = processes.cpu_seconds_with_ended_children(master) - before
    verdict = json.loads(output)
    assert not verdict["unchecked"], verdict["unchecked"]
    assert [fault["affectedCounts"]["Pod"] for fault in verdict["faults"]] == [broken], verdict["faults"]
    return seconds, own, served, own + served, peak


def time_verdicts(side: Knarr, broken: int) -> list[tuple[float, ...]]:
    time.sleep(CALM_SECONDS)
    return [time_verdict(side, broken) for _ in range(ROUNDS)]


async def run(side: Knarr, count: int) -> list[tuple[float, ...]]:
    async with HttpClient(load_kubeconfig(side.kubeconfig)) as http, Client(side.kubeconfig) as client:
        nodes = HollowNodes(http, labels=LABELS)
        await nodes.start()
        try:
            await nodes.add(count)
            broken = await fill(client, count * PODS_PER_NODE)
            return await asyncio.to_thread(time_verdicts, side, broken)
        finally:
            nodes.stop()


def measure(directory: Path) -> list[Figure]:
    count = int(os.environ.get("NODES", NODES))
    with Knarr(directory / "knarr").running() as side:
        rounds = asyncio.run(run(side, count))
    rows = (
        (f"{count:,} nodes and {count * PODS_PER_NODE:,} pods", "s"),
        ("CPU time of the command", "s"),
        ("CPU time of the master", "s"),
        ("CPU time of both", "s"),
        ("peak memory of the command", "MiB"),
    )
    medians = map(median, zip(*rounds, strict=True))
    return column(KNARR, [(*row, value) for row, value in zip(rows, medians, strict=True)])
