"""Measures a Python program that reads 20,000 running pods page by page, and uses three fields of each.

`python -m bench.client_lists NAME STYLE KUBECONFIG` prints the figures of one client. Each client is a function, so
that a process imports only one library.
"""

import asyncio
import json
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any
lazy from statistics import median

lazy from knarr import Client
lazy from knarr.client import HttpClient, load_kubeconfig
lazy from lightkube import AsyncClient, KubeConfig
lazy from lightkube.resources.core_v1 import Pod

lazy from bench.scale.copies import LABELS, POD, hollow_nodes

PODS = 20_000
PAGE = 500
ROUNDS = 5
LIBRARIES = ("lightkube", "knarr")
STYLES = ("sync", "async")

Report = Counter[tuple[str, str, str]]


def count(report: Report, pod: Any) -> None:
    """Both libraries have the API's field names as attributes."""
    report[pod.metadata.namespace, pod.status.phase, pod.spec.containers[0].resources.requests["cpu"]] += 1


def knarr_sync(kubeconfig: str, report: Report) -> float:
    """Like the others, it returns the process's CPU time before the first request."""
    with Client.sync(kubeconfig) as client:
        began = time.process_time()
        for pod in client.iter_list("pods", "default", page=PAGE):
            count(report, pod)
    return began


async def knarr_async(kubeconfig: str, report: Report) -> float:
    async with Client(kubeconfig) as client:
        began = time.process_time()
        async for pod in client.list("pods", "default", page=PAGE):
            count(report, pod)
    return began


def lightkube_sync(kubeconfig: str, report: Report) -> float:
    from lightkube import Client, KubeConfig  # type: ignore[import-not-found]

    client = Client(KubeConfig.from_file(kubeconfig))
    began = time.process_time()
    for pod in client.list(Pod, namespace="default", chunk_size=PAGE):
        count(report, pod)
    return began


async def lightkube_async(kubeconfig: str, report: Report) -> float:
    client = AsyncClient(KubeConfig.from_file(kubeconfig))
    began = time.process_time()
    async for pod in client.list(Pod, namespace="default", chunk_size=PAGE):
        count(report, pod)
    return began


async def create_pods(kubeconfig: Path) -> None:
    """A Deployment on hollow nodes, so that the pods have owners, a status and managedFields."""
    assert isinstance(POD["spec"], dict)
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": POD["spec"] | {"nodeSelector": LABELS}}
    spec = {"replicas": PODS, "selector": {"matchLabels": labels}, "template": template}
    async with HttpClient(load_kubeconfig(kubeconfig)) as http, Client(kubeconfig) as client:
        nodes = await hollow_nodes(http, PODS // 50)
        web = await client.apply(
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
        )
        await client.wait(web, timeout=1800)
        nodes.stop()


def run_clients(pythons: dict[str, Path], kubeconfig: Path) -> list[tuple[str, str, dict[str, float]]]:
    """Returns the label, unit and values of each figure: the medians of rounds in which the libraries take turns."""
    rows = []
    for style in STYLES:
        runs: dict[str, list[dict[str, float]]] = {name: [] for name in LIBRARIES}
        for name in LIBRARIES * ROUNDS:
            command = [str(pythons[name]), "-m", "bench.client_lists", name, style, str(kubeconfig)]
            runs[name].append(json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[1])))
        for label, unit in (("CPU time", "s"), ("CPU time with imports", "s"), ("peak memory", "MB")):
            values = {name: median(run[label] for run in runs[name]) for name in LIBRARIES}
            rows.append((f"read {PODS:,} pods, {style}: {label}", unit, values))
    return rows


def main(name: str, style: str, kubeconfig: str) -> None:
    report: Report = Counter()
    result = globals()[f"{name}_{style}"](kubeconfig, report)
    began = asyncio.run(result) if style == "async" else result
    seconds = time.process_time()
    assert report == {("default", "Running", "100m"): PODS}, report
    # ru_maxrss would include the parent's memory from before the exec.
    kibibytes = int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0])
    figures = {"CPU time": seconds - began, "CPU time with imports": seconds, "peak memory": kibibytes * 1024 / 1e6}
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
