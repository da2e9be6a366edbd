"""`knarr plan` beside that of the last release, with 1,000 and 10,000 pods on hollow nodes, and with too many pods.

Each Deployment has ten pods and a Service, and each node twenty pods. The two commands take turns on the same cluster,
and each figure is the median of three runs. It covers the command and its copy, but not the real cluster. Memory is
the sum of the processes' peak resident sizes.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from knarr import Cluster
from knarr.planning.snapshot import PODS_MAX

from bench.harness.results import KNARR, RELEASE, Figure
from bench.release import compile_python, release
from tests.support.polling import eventually
from tests.support.processes import with_children

SIZES = (1_000, 10_000)
REPLICAS, NODE_PODS, RUNS = 10, 20, 3
SAMPLE_SECONDS = 0.01
READY_SECONDS_MAX = 900.0


class Usage(NamedTuple):
    cpu_seconds: float
    peak_mib: float


def workload(number: int, image: str = "web:1") -> list[dict[str, Any]]:
    """A Deployment and its Service."""
    labels, metadata = {"app": f"web-{number}"}, {"name": f"web-{number}"}
    container = {"name": "c", "image": image, "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    service = {"selector": labels, "ports": [{"port": 80}]}
    return [
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service},
    ]


def _peaks_kib(pid: int) -> dict[int, int]:
    """The peak resident size of a process and of each descendant."""
    peaks = {}
    for each in with_children([pid]):
        with suppress(OSError):  # it has ended
            if peak := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{each}/status").read_text()):
                peaks[each] = int(peak[1])
    return peaks


def run_plan(program: Path, cluster: Cluster, output: Path, words: Sequence[str]) -> Usage:
    """Both streams of the command go to `output`."""
    peaks_kib: dict[int, int] = {}
    before = os.times()
    command = [str(program), "plan", *words, "-o", "json", f"--kubeconfig={cluster.kubeconfig}"]
    with output.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        while process.poll() is None:
            peaks_kib |= _peaks_kib(process.pid)
            time.sleep(SAMPLE_SECONDS)
    after = os.times()
    cpu_seconds = after.children_user + after.children_system - before.children_user - before.children_system
    return Usage(cpu_seconds, sum(peaks_kib.values()) / 1024)


def compare(cluster: Cluster, output: Path, words: Sequence[str], is_right: Callable[[str], bool]) -> dict[str, Usage]:
    """The median usage of each release."""
    programs = {RELEASE: release(), KNARR: Path(sys.executable).with_name("knarr")}
    runs: dict[str, list[Usage]] = {name: [] for name in programs}
    for _ in range(RUNS):
        for name, program in programs.items():
            runs[name].append(run_plan(program, cluster, output, words))
            assert is_right(output.read_text()), output.read_text()
    return {name: Usage(*map(median, zip(*own, strict=True))) for name, own in runs.items()}


def figures_of(label: str, usages: dict[str, Usage]) -> list[Figure]:
    return [
        Figure(f"{label}: CPU time", "s", {name: each.cpu_seconds for name, each in usages.items()}),
        Figure(f"{label}: peak memory", "MiB", {name: each.peak_mib for name, each in usages.items()}),
    ]


def _has_count(count: str, expected: int, text: str) -> bool:
    return text.startswith("{") and sum(each[count] for each in json.loads(text)["workloads"]) == expected


def measure_size(directory: Path, pods: int) -> list[Figure]:
    output, changed = directory / "output", directory / "changed.json"
    changed.write_text(json.dumps(workload(0, "web:2")[0]))
    figures = []
    with Cluster() as cluster:
        node = cluster.add_nodes(pods // NODE_PODS)[0]
        for number in range(pods // REPLICAS):
            cluster.client.apply(workload(number))
        eventually(lambda: _available_pods(cluster) == pods, READY_SECONDS_MAX, step=1.0)
        on_node = sum(pod.spec["nodeName"] == node for pod in cluster.client.list("pods"))
        changes = (
            ("new image", ("apply", "--server-side", "--force-conflicts", "-f", str(changed)), "restart", REPLICAS),
            ("drain", ("drain", node), "move", on_node),
            ("lost node", ("lose", node), "move", on_node),
        )
        for label, words, count, expected in changes:
            usages = compare(cluster, output, words, partial(_has_count, count, expected))
            figures += figures_of(f"{pods:,} pods, {label}", usages)
    return figures


def _available_pods(cluster: Cluster) -> int:
    return sum(each.status.get("availableReplicas", 0) for each in cluster.client.list("deploy"))


def measure_refusal(directory: Path) -> list[Figure]:
    output = directory / "output"
    spec = {"schedulerName": "none", "containers": [{"name": "c", "image": "web:1"}]}
    pods = [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{n}"}, "spec": spec} for n in range(PODS_MAX + 1)
    ]
    with Cluster() as cluster:
        cluster.client.create(pods)
        usages = compare(cluster, output, ("delete", "pod", "p0"), lambda text: "too large" in text)
    return figures_of(f"{len(pods):,} pods, refusal", usages)


def measure(directory: Path) -> list[Figure]:
    compile_python(RELEASE)
    return [*(figure for pods in SIZES for figure in measure_size(directory, pods)), *measure_refusal(directory)]
