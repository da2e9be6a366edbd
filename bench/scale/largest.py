"""One master with 100,000 nodes and a million pods: what it uses, and its latencies while pods come and go."""

import asyncio
import json
import time
from pathlib import Path
from typing import Any

from knarr import Client
from knarr.client import HttpClient, load_kubeconfig
from knarr.load.nodes import HollowNodes
from knarr.load.slo import percentile

from bench.harness.results import KNARR, Figure, column
from bench.scale import copies
from bench.scale.copies import POD, all_watch, hollow_nodes, reached
from bench.scale.runs import Row, load, pod_latencies
from tests.support import processes
from tests.support.sides import Knarr

NODES = 100_000
CALM_SECONDS = 30
CHURN_PER_SECOND = 50
LIFETIME_SECONDS = 10  # longer than the service level of a start, so that a late pod is counted
MEASURED_SECONDS = BOOKMARK_SECONDS = 60
SERVICE = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "new"}, "spec": {"ports": [{"port": 80}]}}


def measure(directory: Path) -> list[Figure]:
    with Knarr(directory / "knarr", copies.FLAGS).running() as side:
        stored = copies.fill(side, NODES) / (1 << 30)
        copies.start(side)
        return column(KNARR, [("stored objects", "GiB", stored), *asyncio.run(measure_running(side, directory))])


async def measure_running(side: Knarr, directory: Path) -> list[Row]:
    async with HttpClient(load_kubeconfig(side.kubeconfig)) as http, Client(side.kubeconfig) as client:
        nodes = await hollow_nodes(http, NODES)
        await reached("all nodes watch", lambda: all_watch(nodes))
        await asyncio.sleep(CALM_SECONDS)
        rows = await measure_quiet(side)
        rows += await measure_churn(side, nodes, directory / "churn.yaml")
        rows += await measure_service(client, nodes)
        nodes.stop()
    return rows


async def measure_quiet(side: Knarr) -> list[Row]:
    pids = {role: [side.roles()[role]] for role in ("server", "controllers")}
    before = {role: processes.cpu_seconds(each) for role, each in pids.items()}
    await asyncio.sleep(MEASURED_SECONDS)
    cores = {role: (processes.cpu_seconds(each) - before[role]) / MEASURED_SECONDS for role, each in pids.items()}
    gib = {role: processes.resident_bytes(each) / (1 << 30) for role, each in pids.items()}
    return [
        *((f"quiet: CPU of the {role}", "cores", value) for role, value in cores.items()),
        *((f"quiet: memory of the {role}", "GiB", value) for role, value in gib.items()),
    ]


def run_churn(side: Knarr, scenario: Path) -> dict[str, Any]:
    assert isinstance(POD["spec"], dict)
    pod = POD | {"spec": POD["spec"] | {"nodeSelector": copies.LABELS}}
    churn = {"object": pod, "rate": CHURN_PER_SECOND, "duration": MEASURED_SECONDS, "lifetime": LIFETIME_SECONDS}
    scenario.write_text(json.dumps({"nodes": 0, "steps": [{"churn": churn}]}))
    return load(side.kubeconfig, [str(scenario)])


async def measure_churn(side: Knarr, nodes: HollowNodes, scenario: Path) -> list[Row]:
    nodes.running.take()
    result = await asyncio.to_thread(run_churn, side, scenario)
    renewals = nodes.running.take()
    latencies = {f"{verb} a pod": value for verb, value in pod_latencies(result).items()}
    latencies["renew a Lease"] = 1000 * percentile(sorted(took for _, _, _, took, _, _ in renewals), 99)
    failures = sum(failed is not None for *_, failed in renewals) + sum(result["errors"].values())
    return [
        *((f"churn: {what}, 99th percentile", "ms", value) for what, value in latencies.items()),
        ("churn: failed requests", "", failures),
    ]


async def measure_service(client: Client, nodes: HollowNodes) -> list[Row]:
    expected, began = nodes.running.changes + NODES, time.monotonic()
    await client.create(SERVICE)
    seconds = await reached("the nodes get the Service", lambda: nodes.running.changes >= expected) - began
    # The nodes count bookmarks as events too.
    per_second = NODES / seconds - NODES * copies.WATCHES / BOOKMARK_SECONDS
    return [("a new Service, until all nodes have it", "s", NODES / per_second)]
