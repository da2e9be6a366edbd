"""The scenario `workloads` against one control plane of Kubernetes and one of knarr: their CPU time and memory.

Both get the same requests at the same rate, all through the API. No process is pinned, because Kubernetes needs more
than one core for this.
"""

import json
from pathlib import Path

from knarr.load.report import TOTAL, usage_by_role

from bench.harness.peer_flags import PEER_FLAGS
from bench.harness.results import Figure, column
from bench.scale.cluster import FLAGS
from bench.scale.runs import Row, load
from tests.support.peer import Peer
from tests.support.sides import Knarr, Side

NODES, PODS = 1_000, 10
FILL_RATE = 40  # pods a second, which Kubernetes can follow on two cores
CHURN_RATE, CHURN_SECONDS = 20, 60


def measure(directory: Path, nodes: int = NODES) -> list[Figure]:
    scenario = directory / "workloads.yaml"
    steps = [{"fill": {"count": PODS, "rate": FILL_RATE}}, {"change": {"rate": CHURN_RATE, "duration": CHURN_SECONDS}}]
    fields = {"nodes": nodes, "profile": "agent", "nodes_per_namespace": 100, "place_all_pods": False}
    scenario.write_text(json.dumps(fields | {"steps": steps}))
    figures = []
    for side in (Peer(directory / "peer", flags=PEER_FLAGS), Knarr(directory / "knarr", FLAGS)):
        with side.running():
            figures += column(side.name, _measure_side(side, scenario))
    return figures


def _measure_side(side: Side, scenario: Path) -> list[Row]:
    result = load(side.kubeconfig, [str(scenario)])
    cpu_seconds, memory = usage_by_role(result)[TOTAL]
    calls = {call["verb"]: call["p99_ms"] for call in result["calls"] if call["p99_ms"] is not None}
    latencies = ("start", "start of a pod"), ("age of", "age of Services")
    return [
        ("pods started", "", result["pods"]["started"]),
        ("duration", "s", result["seconds"]),
        ("CPU of the control plane", "s", cpu_seconds),
        ("most memory of the control plane", "MiB", memory),
        *((f"{what}, 99th percentile", "s", calls[verb] / 1000) for verb, what in latencies if verb in calls),
    ]
