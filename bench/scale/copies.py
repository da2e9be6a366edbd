"""A single master with a million pods, and its hollow nodes.

Creating so many pods through the API takes most of an hour. So one hollow node gets one pod, and these records are
copied in the store: Node and Lease, the pod and its Event.
"""

import asyncio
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

from bench.harness.results import Unavailable
from tests.support.sides import IGNORE_HOST_CONFIG, Knarr

PODS, WATCHES, RENEWAL_SECONDS = 1_000_000, 3, 40
# The numbers in names have a fixed width, so that a copy is as long as its original.
FIRST_NODE, FIRST_POD = 100_000, 1_000_000
PREFIX = "node-"
LABELS = {"hollow": "true"}
FLAGS = ("--store-quota", "8Gi", "--node-monitor-grace-period", "3600")  # the copies have no heartbeat at first
UID = slice(18, 34)  # in a stored object: rust/knarr-value/src/stored.rs
BATCH = 200
WAIT_SECONDS_MAX = 1800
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

Record = tuple[bytes, bytes]


def fill(side: Knarr, nodes: int) -> int:
    """Stops a new cluster, and gives it the nodes and pods. Returns the bytes of all objects."""
    asyncio.run(create_originals(side))
    stop(side)
    return copy_originals(side.folder / "store", nodes)


def stop(side: Knarr) -> None:
    subprocess.run([side.command, "down", "--data-dir", side.folder], check=True, stdout=sys.stderr)


def start(side: Knarr) -> None:
    command: list[str | Path] = [side.command, "up", "--detach", "--data-dir", side.folder, *IGNORE_HOST_CONFIG]
    subprocess.run(command, check=True, stdout=sys.stderr)


async def hollow_nodes(client: HttpClient, count: int) -> HollowNodes:
    shared = connection_budget(count, WATCHES, 0).connections
    nodes = HollowNodes(
        client, prefix=PREFIX, renewal=RENEWAL_SECONDS, watches=WATCHES, connections=shared, labels=LABELS
    )
    nodes.count = FIRST_NODE - 1
    await nodes.start()
    await nodes.add(count)
    return nodes


def all_watch(nodes: HollowNodes) -> bool:
    nodes.running.take()
    return nodes.running.watching == nodes.running.registered * WATCHES


async def create_originals(side: Knarr) -> None:
    async with HttpClient(load_kubeconfig(side.kubeconfig)) as http, Client(side.kubeconfig) as client:
        nodes = await hollow_nodes(http, 1)
        assert isinstance(POD["spec"], dict)
        spec = POD["spec"] | {"nodeSelector": LABELS}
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


def copy_originals(directory: Path, nodes: int) -> int:
    """Returns the bytes of all objects."""
    store = _core.Store.open(directory, fsync=False)
    try:
        records = _core.Records(store)

        def first(prefix: str) -> Record:
            key, value, _ = records.read(prefix.encode(), f"{prefix}~".encode())[0][0]
            return key, value

        of_node = [first(f"{at}/{PREFIX}") for at in ("core/nodes/", "coordination.k8s.io/leases/kube-node-lease")]
        of_pod = [first(f"core/{plural}/default/pod-") for plural in ("pods", "events")]
        for originals, count in ((of_node, nodes), (of_pod, PODS)):
            for begin in range(1, count, BATCH):
                numbers = range(begin, min(begin + BATCH, count))
                records.change([copy_object(each, n % nodes, n) for n in numbers for each in originals], [])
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
