"""How many pods a second the scheduler places, alone in memory."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from bench.harness.results import KNARR, Figure
from tests.support.programs import ROOT

LABELS = {
    "plain": "plain pods",
    "affinity": "required anti-affinity by node",
    "spread": "spread over zones and nodes",
    "preemption": "each evicts another pod",
}


def cargo_bench(*arguments: int) -> str:
    command = ["cargo", "bench", "--locked", "-q", "-p", "knarr-scheduler", "--bench", "decisions", "--"]
    return subprocess.run(
        [*command, *map(str, arguments)], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def decisions(output: str, nodes: str) -> list[Figure]:
    lines = re.findall(r"^(\w+) +(\d+) decisions/s", output, re.M)
    return [Figure(f"{nodes}: {LABELS[name]}", "decisions/s", {KNARR: int(rate)}) for name, rate in lines]


def measure(_directory: Path) -> list[Figure]:
    large, label = cargo_bench(100_000, 20_000, 1_000_000), "100,000 nodes with 1,000,000 pods"
    [mib] = re.findall(r"at most (\d+) MiB", large)
    figures = decisions(cargo_bench(5000, 20_000), "5,000 nodes") + decisions(large, label)
    return [*figures, Figure(f"{label}: memory", "MiB", {KNARR: int(mib)})]
