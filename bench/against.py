"""Compares the server's CPU time for each operation with that of another checkout, for example of a release.

usage: python -m bench.against CHECKOUT [ROUNDS [OPERATION ...]]      operations: create get list patch lease watch bind

Both checkouts must be built. Their servers run at the same time and are measured in turn, so that other load on the
machine affects both. Prints the medians, and exits with 1 if an operation needs over 5 % more here.
"""

import dataclasses
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from bench.harness import report
from bench.harness.results import Figure
from bench.rates import WORKLOADS, Workload, run
from tests.support import objects
from tests.support.processes import exit_on_sigterm
from tests.support.sides import Knarr, Side

OPERATIONS = (*WORKLOADS, Workload("bind a pod", "bind", WORKLOADS[0].requests))
RATIO_MAX = 1.05
# enough for some seconds of CPU time each, which is counted in hundredths of a second
REQUESTS_FACTOR = 3


def delete_objects(side: Side) -> None:
    with side.connect() as client:
        for group, resource in (
            ("api/v1", "pods"),
            ("api/v1", "configmaps"),
            ("apis/coordination.k8s.io/v1", "leases"),
        ):
            path = f"/{group}/namespaces/{objects.NAMESPACE}/{resource}?gracePeriodSeconds=0"
            code, body = client.request("DELETE", path)
            assert code == 200, body


def compare(other: Path, rounds: int, workloads: Sequence[Workload], directory: Path) -> list[Figure]:
    here, there = Knarr(directory / "here"), Knarr(directory / "there")
    there.command = other / ".venv" / "bin" / "knarr"
    here.address, there.address = "127.0.0.31", "127.0.0.32"
    costs: dict[Workload, dict[Side, list[float]]] = {each: {here: [], there: []} for each in workloads}
    with here.running(), there.running():
        for turn in range(rounds + 1):
            for workload, by_side in costs.items():
                requests = workload.requests * (1 if workload.mode == "list" else REQUESTS_FACTOR)
                for side in (here, there) if turn % 2 else (there, here):
                    by_side[side].append(run(side, dataclasses.replace(workload, requests=requests)).server_us)
            delete_objects(here)
            delete_objects(there)
    figures = []
    for workload, by_side in costs.items():
        new, old = median(by_side[here][1:]), median(by_side[there][1:])  # the first round warms up
        figures.append(Figure(workload.label, f"us/{workload.unit}", {"here": new, "there": old, "ratio": new / old}))
    return figures


def main(other: Path, rounds: int, operations: Sequence[str]) -> int:
    exit_on_sigterm()
    workloads = [each for each in OPERATIONS if each.mode in operations or not operations]
    with tempfile.TemporaryDirectory(prefix="knarr-against-") as directory:
        figures = compare(other, rounds, workloads, Path(directory))
    print(report.table(figures))
    return 1 if any(figure.values["ratio"] > RATIO_MAX for figure in figures) else 0


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[3:]) <= {each.mode for each in OPERATIONS}:
        sys.exit(__doc__)
    sys.exit(main(Path(sys.argv[1]).absolute(), int((sys.argv[2:] or ["5"])[0]), sys.argv[3:]))
