"""Measures gets by one Python program, 64 at a time, with different client libraries. client_lists.py adds lists.

`python -m bench.clients NAME KUBECONFIG [COUNT]` prints the rate of one client. Each client is a function, so that a
process imports only one library. The other libraries are installed in .cache/clients.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any
lazy from concurrent.futures import ThreadPoolExecutor

lazy from knarr import Client
lazy from kr8s.asyncio import api
lazy from kr8s.asyncio.objects import Pod
lazy from kubernetes import client, config
lazy from lightkube import AsyncClient, KubeConfig

from bench import client_lists
from bench.harness.results import Figure
from tests.support.programs import ROOT, python_with
from tests.support.sides import Knarr

GETS = 10_000
# fewer are enough for the other clients, and kr8s takes minutes for 10,000
GETS_OF_OTHERS = 1_280
AT_ONCE = 64
NAME = "bench"


async def run_gets(get: Callable[[], Awaitable[Any]], count: int) -> float:
    """Seconds for `count` gets, after a first round that opens the connections."""

    async def get_repeatedly(number: int) -> None:
        for _ in range(number):
            await get()

    await asyncio.gather(*(get_repeatedly(1) for _ in range(AT_ONCE)))
    began = time.perf_counter()
    await asyncio.gather(*(get_repeatedly(count // AT_ONCE) for _ in range(AT_ONCE)))
    return time.perf_counter() - began


async def knarr(kubeconfig: str, count: int) -> float:
    async with Client(kubeconfig) as client:
        return await run_gets(lambda: client.get("pod", NAME, "default"), count)


async def kr8s(kubeconfig: str, count: int) -> float:
    made = await api(kubeconfig=kubeconfig)
    return await run_gets(lambda: Pod.get(NAME, namespace="default", api=made), count)


async def lightkube(kubeconfig: str, count: int) -> float:
    from lightkube.resources.core_v1 import Pod  # type: ignore[import-not-found]

    client = AsyncClient(KubeConfig.from_file(kubeconfig))
    return await run_gets(lambda: client.get(Pod, NAME, namespace="default"), count)


async def kubernetes(kubeconfig: str, count: int) -> float:
    """It has no coroutines, so use threads."""
    config.load_kube_config(kubeconfig)
    settings = client.Configuration.get_default_copy()
    settings.connection_pool_maxsize = AT_ONCE
    api = client.CoreV1Api(client.ApiClient(settings))
    loop, threads = asyncio.get_running_loop(), ThreadPoolExecutor(AT_ONCE)
    return await run_gets(lambda: loop.run_in_executor(threads, api.read_namespaced_pod, NAME, "default"), count)


CLIENTS: dict[str, Callable[[str, int], Coroutine[Any, Any, float]]] = {
    "knarr": knarr,
    "kr8s": kr8s,
    "lightkube": lightkube,
    "kubernetes": kubernetes,
}


def measure(directory: Path) -> list[Figure]:
    others = python_with("clients", *(name for name in CLIENTS if name != "knarr"))
    container = {"name": "c", "image": "knarr.dev/busybox:1"}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": NAME}, "spec": {"containers": [container]}}
    rates = {}
    # The hollow nodes stop before the lists are read, and their pods must not change meanwhile.
    with Knarr(directory / "data", ("--node-monitor-grace-period", "3600")).running() as side:
        with Client.sync(side.kubeconfig) as client:
            client.apply(pod)
        for name in CLIENTS:
            python, count = (Path(sys.executable), GETS) if name == "knarr" else (others, GETS_OF_OTHERS)
            command = [str(python), "-m", "bench.clients", name, str(side.kubeconfig), str(count)]
            rates[name] = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)
        with Client.sync(side.kubeconfig) as client:
            client.delete(pod, grace_period=0)
        asyncio.run(client_lists.create_pods(side.kubeconfig))
        lists = client_lists.run_clients({"knarr": Path(sys.executable), "lightkube": others}, side.kubeconfig)
    return [Figure(f"get a pod, {AT_ONCE} at a time", "requests/s", rates), *(Figure(*row) for row in lists)]


def main(name: str, kubeconfig: str, count: str = str(GETS)) -> None:
    seconds = asyncio.run(CLIENTS[name](kubeconfig, int(count)))
    print(int(count) // AT_ONCE * AT_ONCE / seconds)


if __name__ == "__main__":
    main(*sys.argv[1:])
