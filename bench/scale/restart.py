"""A single master with a million pods is killed: how long until it writes, has its nodes back, and starts a new pod.

The last release and this checkout each start from a copy of the same data directory.
"""

import asyncio
import os
import shutil
import signal
import time
from pathlib import Path

from knarr import Client
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.resources import PODS

from bench.harness.results import KNARR, RELEASE, Figure, column
from bench.release import compile_python, release
from bench.scale import copies
from bench.scale.copies import WAIT_SECONDS_MAX, all_watch, hollow_nodes, reached
from bench.scale.runs import Row
from bench.scale.writer import Writer
from tests.support import processes
from tests.support.sides import Knarr

NODES = 20_000
CALM_SECONDS = 30
NAMESPACE = "kube-public"  # it has no other pods
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "afterwards"},
    "spec": {
        "selector": {"matchLabels": {"app": "afterwards"}},
        "template": {
            "metadata": {"labels": {"app": "afterwards"}},
            "spec": {"containers": [{"name": "web", "image": "web:1"}], "nodeSelector": copies.LABELS},
        },
    },
}


def measure(directory: Path) -> list[Figure]:
    compile_python(RELEASE)
    side, filled, figures = Knarr(directory / "knarr", copies.FLAGS), directory / "filled", []
    commands = {RELEASE: release(), KNARR: side.command}
    side.command = commands[RELEASE]
    with side.running():
        stored = copies.fill(side, NODES) / (1 << 30)
        side.folder.rename(filled)
        for name, side.command in commands.items():
            shutil.rmtree(side.folder, ignore_errors=True)
            shutil.copytree(filled, side.folder, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
            copies.start(side)
            figures += column(name, [("stored objects", "GiB", stored), *asyncio.run(kill_server(side))])
            copies.stop(side)
    return figures


async def deploy(http: HttpClient, client: Client) -> tuple[float, float]:
    """Returns when its pod was bound, and when it was Ready."""
    await client.create(DEPLOYMENT)
    bound_pods = http.watch(PODS, NAMESPACE, field_selector="spec.nodeName!=", bookmarks=False)
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        await anext(bound_pods)
    bound = time.monotonic()
    await client.wait("deployment/afterwards", "condition=Available", timeout=WAIT_SECONDS_MAX)
    return bound, time.monotonic()


async def kill_server(side: Knarr) -> list[Row]:
    async with (
        HttpClient(load_kubeconfig(side.kubeconfig)) as http,
        Client(side.kubeconfig, namespace=NAMESPACE) as client,
    ):
        nodes, writer = await hollow_nodes(http, NODES), Writer(side.connect)
        await reached("all nodes watch", lambda: all_watch(nodes))
        await asyncio.sleep(CALM_SECONDS)
        memory = processes.resident_bytes(side.serving()) / (1 << 30)
        os.kill(side.serving()[0], signal.SIGKILL)
        killed = time.monotonic()
        await reached("the watches have ended", lambda: not all_watch(nodes))
        with writer.running():
            await reached("a write", lambda: bool(writer.writes))
            written = writer.writes[0][1]
            returned = reached("all nodes watch again", lambda: all_watch(nodes))
            async with HttpClient(load_kubeconfig(side.kubeconfig)) as own:  # its dial does not queue behind the nodes'
                watching, (bound, ready) = await asyncio.gather(returned, deploy(own, client))
        nodes.stop()
    return [
        ("memory of the server", "GiB", memory),
        ("server killed: until the next write", "s", written - killed),
        ("until the pod of a new Deployment is bound", "s", bound - killed),
        ("until it is Ready", "s", ready - killed),
        ("until all nodes watch again", "s", watching - killed),
        ("longest pause of writes meanwhile", "s", writer.longest_pause(written, max(watching, ready)).seconds),
    ]
