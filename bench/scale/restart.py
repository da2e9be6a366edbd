"""A single master with a million pods is killed: how long until it writes, has its nodes back, and starts a new pod.

Creating so many pods through the API takes most of an hour. So one hollow node gets one pod, and these records are
copied in the store: Node and Lease, the pod and its Event. All nodes then connect, with three watches each.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path

from knarr import Client, _core
from knarr.client import HttpClient, load_kubeconfig
from knarr.load.host import connection_budget
from knarr.load.nodes import HollowNodes

from bench.harness.results import KNARR, Figure, Unavailable, column
from bench.scale.failover import Writer
from bench.scale.runs import Row
from bench.scale.steady import POD
from tests.support import processes
from tests.support.sides import IGNORE_HOST_CONFIG, Knarr

NODES, PODS, WATCHES, RENEWAL_SECONDS = 20_000, 1_000_000, 3, 40
# The numbers in names have a fixed width, so that a copy is as long as its original.
FIRST_NODE, FIRST_POD = 100_000, 1_000_000
PREFIX = "node-"
FLAGS = ("--store-quota", "8Gi", "--node-monitor-grace-period", "3600")  # the copies have no heartbeat at first
UID = slice(18, 34)  # in a stored object: rust/knarr-value/src/stored.rs
BATCH = 200
CALM_SECONDS, WAIT_SECONDS_MAX = 30, 1800
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "afterwards"},
    "spec": {
        "selector": {"matchLabels": {"app": "afterwards"}},
        "template": {
            "metadata": {"labels": {"app": "afterwards"}},
            "spec": {"containers": [{"name": "web", "image": "web:1"}]},
        },
    },
}

Record = tuple[bytes, bytes]


def measure(directory: Path) -> list[Figure]:
    with Knarr(directory / "knarr", FLAGS).running() as side:
        asyncio.run(create_originals(side))
        subprocess.run([side.command, "down", "--data-dir", side.folder], check=True)
        stored = copy_originals(side.folder / "store")
        subprocess.run([side.command, "up", "--detach", "--data-dir", side.folder, *IGNORE_HOST_CONFIG], check=True)
        sizes = [("nodes", "", NODES), ("pods", "", PODS), ("stored objects", "GiB", stored / (1 << 30))]
        return column(KNARR, [*sizes, *asyncio.run(kill_server(side))])


async def hollow_nodes(client: HttpClient, count: int) -> HollowNodes:
    shared = connection_budget(count, WATCHES, 0)
    nodes = HollowNodes(client, prefix=PREFIX, renewal=RENEWAL_SECONDS, watches=WATCHES, connections=shared)
    nodes.count = FIRST_NODE - 1
    await nodes.start()
    await nodes.add(count)
    return nodes


async def create_originals(side: Knarr) -> None:
    async with HttpClient(load_kubeconfig(side.kubeconfig)) as http, Client(side.kubeconfig) as client:
        nodes = await hollow_nodes(http, 1)
        assert isinstance(POD["spec"], dict)
        spec = POD["spec"] | {"nodeSelector": {"kubernetes.io/hostname": f"{PREFIX}{FIRST_NODE}"}}
        await client.create(POD | {"metadata": {"name": f"pod-{FIRST_POD}"}, "spec": spec})
        await client.wait(f"pod/pod-{FIRST_POD}", "condition=Ready", timeout=WAIT_SECONDS_MAX)
        nodes.stop()


def copy_object(original: Record, node: int, pod: int) -> Record:
    def rename(text: bytes) -> bytes:
        text = text.replace(f"{PREFIX}{FIRST_NODE}".encode(), f"{PREFIX}{FIRST_NODE + node}".encode())
        return text.replace(f"pod-{FIRST_POD}".encode(), f"pod-{FIRST_POD + pod}".encode())

    (key, value), uid = original, uuid.uuid4()
    rest = rename(value[UID.stop :]).replace(str(uuid.UUID(bytes=value[UID])).encode(), str(uid).encode())
    return rename(key), value[: UID.start] + uid.bytes + rest


def copy_originals(directory: Path) -> int:
    """Returns the bytes of all objects."""
    store = _core.Store.open(directory, fsync=False)
    try:
        records = _core.Records(store)

        def first(prefix: str) -> Record:
            key, value, _ = records.read(prefix.encode(), f"{prefix}~".encode())[0][0]
            return key, value

        of_node = [first(f"{at}/{PREFIX}") for at in ("core/nodes/", "coordination.k8s.io/leases/kube-node-lease")]
        of_pod = [first(f"core/{plural}/default/pod-") for plural in ("pods", "events")]
        for originals, count in ((of_node, NODES), (of_pod, PODS)):
            for start in range(1, count, BATCH):
                numbers = range(start, min(start + BATCH, count))
                records.change([copy_object(each, n % NODES, n) for n in numbers for each in originals], [])
        return int(store.stats()["cluster"]["live_bytes"])
    finally:
        store.close()


async def reached(what: str, is_done: Callable[[], bool]) -> float:
    """Returns when it was first seen to be done. Raises Unavailable."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise Unavailable(f"not within {WAIT_SECONDS_MAX} s: {what}")
        await asyncio.sleep(0.2)
    print(f"reached: {what}", file=sys.stderr, flush=True)
    return time.monotonic()


async def deploy(client: Client) -> float:
    """Returns when its pod was Ready."""
    await client.create(DEPLOYMENT)
    await client.wait("deployment/afterwards", "condition=Available", timeout=WAIT_SECONDS_MAX)
    return time.monotonic()


async def kill_server(side: Knarr) -> list[Row]:
    async with HttpClient(load_kubeconfig(side.kubeconfig)) as http, Client(side.kubeconfig) as client:
        nodes, writer = await hollow_nodes(http, NODES), Writer(side.connect)

        def all_watch() -> bool:
            nodes.running.take()
            return nodes.running.watching == NODES * WATCHES

        await reached("all nodes watch", all_watch)
        await asyncio.sleep(CALM_SECONDS)
        memory = processes.resident_bytes(side.serving()) / (1 << 30)
        os.kill(side.serving()[0], signal.SIGKILL)
        killed = time.monotonic()
        await reached("the watches have ended", lambda: not all_watch())
        with writer.running():
            await reached("a write", lambda: bool(writer.writes))
            written = writer.writes[0][1]
            watching, deployed = await asyncio.gather(reached("all nodes watch again", all_watch), deploy(client))
        nodes.stop()
    return [
        ("memory of the server", "GiB", memory),
        ("server killed: until the next write", "s", written - killed),
        ("until all nodes watch again", "s", watching - killed),
        ("until the pod of a new Deployment is Ready", "s", deployed - killed),
        ("longest pause of writes meanwhile", "s", writer.longest_pause(written, max(watching, deployed))),
    ]
