"""Runs a scenario of `knarr load` for several numbers of nodes, each with a new cluster."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness import results
from bench.harness.main import run
from bench.harness.peer_flags import UNLIMITED
from bench.harness.results import Figure, Unavailable
from bench.scale.runs import Row, load, pod_latencies
from tests.support.peer import SCHEDULER, Peer
from tests.support.sides import Knarr, Side
lazy from bench.scale import failover

SCENARIO = Path(__file__).with_name("steady.py")
MEASURED_SECONDS = 20  # the end of the quiet time
LIGHT = {"SCALE_WATCHES": "3", "SCALE_RENEWAL": "40"}
# as many renewals may fail as with Leases every 10 s, before a node counts as lost
LIGHT_FLAGS = ["--node-monitor-grace-period", "200", "--store-quota", "8Gi"]
CHURN = ("churn", "--rate", "100", "--duration", "60")
PODS_PER_NODE = 10
# the processes of either side, as `knarr load` names them, to their row
ROLES = {
    "server": "server and store",
    "kube-apiserver": "server and store",
    "etcd": "server and store",
    "controllers": "controllers",
    "kube-controller-manager": "controllers",
    "kube-scheduler": "controllers",
    "this harness": "harness",
}


def main(sizes: Sequence[int], *, pods: int, light: bool, peer: bool, churn: bool, record: bool) -> int:
    """pods: on each node. light: Leases every 40 s and 3 watches per node, instead of every 10 s and 18. churn: the
    scenario of that name instead of steady.py. Returns the exit code."""
    flags = f" --pods {pods}" * (pods != PODS_PER_NODE) + " --light" * light + " --peer" * peer

    def measure(nodes: int, scratch: Path) -> list[Figure]:
        directory = scratch / "c"
        side = Peer(directory, flags={SCHEDULER: UNLIMITED}) if peer else Knarr(directory, LIGHT_FLAGS if light else ())
        with side.running():
            rows = measure_churn(side, nodes) if churn else measure_steady(side, nodes, pods, light)
        return results.column(title(side.name, nodes, pods, light), rows)

    return run_series("churn" if churn else "scale", sizes, flags, measure, record)


def main_of_failover(sizes: Sequence[int], *, pods: int, etcd: bool, history: bool, record: bool) -> int:
    """Run failover.py for each number of nodes. Returns the exit code."""

    def measure(nodes: int, scratch: Path) -> list[Figure]:
        rows = failover.measure(scratch, nodes, pods, on_etcd=etcd, has_history=history)
        return results.column(title("etcd" if etcd else results.KNARR, nodes, pods, light=False), rows)

    flags = f" --pods {pods}" * (pods != PODS_PER_NODE) + " --etcd" * etcd + " --no-history" * (not history)
    return run_series("failover", sizes, flags, measure, record)


def run_series(
    series: str, sizes: Sequence[int], flags: str, measure: Callable[[int, Path], list[Figure]], record: bool
) -> int:
    command = "python -m tools scale" + f" --{series}" * (series != "scale")
    return max(
        run(f"{series}/{nodes}{flags}", f"{command} {nodes}{flags}", partial(measure, nodes), record) for nodes in sizes
    )


def title(side: str, nodes: int, pods: int, light: bool) -> str:
    """The heading of a run's column."""
    each = "1 pod each" if pods == 1 else f"{pods} pods each"
    variants = [each] * (pods != PODS_PER_NODE) + ["light"] * light + [side] * (side != results.KNARR)
    return ", ".join([f"{nodes:,} nodes", *variants])


def measure_churn(side: Side, nodes: int) -> list[Row]:
    latencies = pod_latencies(load(side.kubeconfig, [*CHURN, "--nodes", str(nodes)]))
    return [(f"{verb} a pod, 99th percentile", "s", latencies[verb] / 1000) for verb in ("create", "start")]


def measure_steady(side: Side, nodes: int, pods: int, light: bool) -> list[Row]:
    environment = {"SCALE_NODES": str(nodes), "SCALE_PODS": str(pods)} | (LIGHT if light else {})
    if isinstance(side, Knarr):
        environment["SCALE_KILL"] = "1"
    result = load(side.kubeconfig, [str(SCENARIO)], environment)
    steps = {step["step"]: step for step in result["steps"]}
    end = steps["pause"]["at"] + steps["pause"]["seconds"]

    def quiet(samples: list[list[Any]]) -> list[list[Any]]:
        return [sample for sample in samples if end - MEASURED_SECONDS < sample[0] <= end]

    ready = steps["wait until pod ready"]
    [leases] = [
        quiet(row["seconds"]) for row in result["calls"] if (row["verb"], row["resource"]) == ("update", "leases")
    ]
    if not leases or any(sample[2] is None for sample in leases):
        raise Unavailable(f"Lease renewals are missing or have failed in the quiet time: {result['errors']}")
    cores, mib = dict.fromkeys(ROLES.values(), 0.0), dict.fromkeys(ROLES.values(), 0.0)
    for process in result["processes"]:
        role, samples = ROLES.get(process["process"].split(" (")[0]), quiet(process["seconds"])
        if role and samples:
            cores[role] += sum(sample[1] for sample in samples) / len(samples)
            mib[role] += samples[-1][2]
    gaps = [fault["gap"] for fault in result["faults"] if fault["gap"] is not None]
    return [
        ("Ready at the end", "nodes", result["ready"]),
        ("shared their connections", "nodes", result["sharing_nodes"]),
        ("pods", "", ready["done"]),
        ("created, bound and Ready", "pods/s", ready["done"] / (ready["at"] + ready["seconds"])),
        *((f"CPU: {role}", "cores", value) for role, value in cores.items()),
        *((f"memory: {role}", "MiB", round(value)) for role, value in mib.items()),
        ("Lease renewals", "requests/s", sum(sample[1] for sample in leases) / MEASURED_SECONDS),
        ("their 99th percentile in the worst second", "ms", max(sample[2] for sample in leases)),
        *(("server killed, until the next write", "s", gap) for gap in gaps[:1]),
    ]
