"""How many pods a second the scheduler places in a cluster of hollow nodes, under each kind of rule."""

from __future__ import annotations

from pathlib import Path

from bench.harness.results import Figure
from bench.scale import rules
from bench.scale.runs import load
from tests.support.sides import Knarr

RULES = ("plain pods", "spread over nodes", "required anti-affinity by node")


def measure(directory: Path) -> list[Figure]:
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
