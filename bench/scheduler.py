"""How many pods a second the scheduler places: alone in memory, and in a cluster of hollow nodes."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from bench.harness.results import KNARR, Figure
from bench.scale import rules
from bench.scale.runs import load
from tests.support.programs import ROOT
from tests.support.sides import Knarr

LABELS = {
    "plain": "plain pods",
    "affinity": "required anti-affinity by node",
    "spread": "spread over zones and nodes",
    "preemption": "each evicts another pod",
}
RULES = ("plain pods", "spread over nodes", "required anti-affinity by node")


def cargo_bench(*arguments: int) -> str:
    command = ["cargo", "bench", "--locked", "-q", "-p", "knarr-scheduler", "--bench", "decisions", "--"]
    return subprocess.run(
        [*command, *map(str, arguments)], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def decisions(output: str, nodes: str) -> list[Figure]:
    lines = re.findall(r"^(\w+) +(\d+) decisions/s", output, re.M)
    return [Figure(f"{nodes}: {LABELS[name]}", "decisions/s", {KNARR: int(rate)}) for name, rate in lines]


def measure_decisions(_directory: Path) -> list[Figure]:
    large, label = cargo_bench(100_000, 20_000, 1_000_000), "100,000 nodes with 1,000,000 pods"
    [mib] = re.findall(r"at most (\d+) MiB", large)
    figures = decisions(cargo_bench(5000, 20_000), "5,000 nodes") + decisions(large, label)
    return [*figures, Figure(f"{label}: memory", "MiB", {KNARR: int(mib)})]


def measure_rules(directory: Path) -> list[Figure]:
    with Knarr(directory / "data").running() as side:
        steps = load(side.kubeconfig, [rules.__file__])["steps"]
    creates = [step for step in steps if step["step"].startswith("create")]
    waits = [step for step in steps if step["step"].startswith("wait")]
    figures = []
    for number, (create, wait) in enumerate(zip(creates, waits, strict=True)):
        turn, rule = divmod(number, len(RULES))
        seconds = wait["at"] + wait["seconds"] - create["at"]
        figures.append(Figure(RULES[rule], "pods/s", {f"round {turn + 1}": rules.COUNT / seconds}))
    return figures
