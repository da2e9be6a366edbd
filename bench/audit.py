"""What an audit log at level Metadata costs: the server's CPU time for the requests of rates.py, with and without it.

The variants take turns, and the median of each counts, because the difference is smaller than a machine's drift.
"""

from __future__ import annotations

import json
from pathlib import Path

from bench import rates
from bench.harness.results import Figure
from tests.support import processes
from tests.support.sides import Knarr

ROUNDS = 5
WITHOUT = "no audit"
# the stages that each variant omits
POLICIES = {"Metadata": ["RequestReceived"], "Metadata, all stages": []}
WORKLOADS = [each for each in rates.WORKLOADS if each.watchers <= 200]


def flags_for(directory: Path, variant: str) -> list[str]:
    if variant == WITHOUT:
        return []
    rules = [{"level": "Metadata"}]
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": POLICIES[variant], "rules": rules}
    (directory / "policy.json").write_text(json.dumps(policy))
    return [f"--audit-policy-file={directory}/policy.json", f"--audit-log-path={directory}/data/logs/audit.log"]


def measure(directory: Path) -> list[Figure]:
    runs: dict[str, list[list[float]]] = {variant: [] for variant in (WITHOUT, *POLICIES)}
    lost = dict.fromkeys(POLICIES, 0.0)
    for _ in range(ROUNDS):
        for variant, done in runs.items():
            with Knarr(directory / "data", flags_for(directory, variant)).running() as side:
                before = processes.cpu_seconds(side.serving())
                used = [rates.run(side, workload).server_us for workload in WORKLOADS]
                done.append([*used, processes.cpu_seconds(side.serving()) - before])
                for backend in json.loads(side.get("/knarr/v1/audit") or b"")["backends"]:
                    lost[variant] += backend["lost"]
    medians = {variant: [processes.median(each) for each in zip(*done, strict=True)] for variant, done in runs.items()}
    labels = [*(workload.label for workload in WORKLOADS), "all of these together"]
    figures = [
        Figure(label, "% more server CPU", {name: 100 * (medians[name][row] / base - 1) for name in POLICIES})
        for row, (label, base) in enumerate(zip(labels, medians[WITHOUT], strict=True))
    ]
    return [*figures, Figure("events lost", "", lost)]
