"""The CPU time of each of knarr's processes per pod of a Deployment, which is scaled from 0 until Ready on one
hollow node, and then restarted."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

from knarr import Client
from knarr.sdk.sync import SyncClient

from bench.harness.results import Figure, column
from tests.support import processes
from tests.support.peer import CONTROLLERS, SCHEDULER, Peer
from tests.support.sides import Knarr, Side

PODS = 100
MANY = 5_000
PODS_A_NODE = 250
READY_SECONDS_MAX = 120
# a Ready pod still causes some writes: events, the Deployment's last status
REST_SECONDS = 1.5
# Kubernetes' clients limit their own rate, and its nodes would count as dead during the work.
UNLIMITED = ("--kube-api-qps=10000", "--kube-api-burst=10000")
PEER_FLAGS = {SCHEDULER: UNLIMITED, CONTROLLERS: (*UNLIMITED, "--node-monitor-grace-period=24h")}


@dataclass(frozen=True)
class Work:
    """CPU milliseconds per pod, by role, and seconds until all pods were Ready."""

    seconds: float
    cpu_ms: dict[str, float]


def measure(directory: Path) -> list[Figure]:
    figures = []
    for side in (Peer(directory / "peer", flags=PEER_FLAGS), Knarr(directory / "many")):
        with side.running():
            figures.append(Figure(f"0 to {MANY:,} pods, until all are bound", "s", {side.name: bound_seconds(side)}))
    with Knarr(directory / "few").running() as knarr:
        scaled, restarted = scale_and_restart(knarr)
    rows = [(f"0 to {PODS} pods on a hollow node, until all are Ready", "s", scaled.seconds)]
    rows += [(f"CPU of the {role}", "ms/pod", scaled.cpu_ms[role]) for role in ("controllers", "agent", "server")]
    rows.append(("rollout restart: CPU of the controllers", "ms/pod", restarted.cpu_ms["controllers"]))
    return figures + column(knarr.name, rows)


def deployment(replicas: int) -> dict[str, object]:
    labels = {"app": "bench"}
    container = {"name": "c", "image": "knarr.dev/busybox:1"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "bench"}, "spec": spec}


def scale_and_restart(side: Knarr, pods: int = PODS) -> tuple[Work, Work]:
    """Both measurements, after a first round that fills caches. Raises WaitTimeout if pods do not become Ready."""
    with Client.sync(side.kubeconfig) as client:
        client.apply(deployment(0))
        measure_step(side, client, lambda: client.scale("deploy/bench", 10), 10)
        client.scale("deploy/bench", 0)
        client.wait("deploy/bench", lambda item: not item.status.get("replicas"), timeout=READY_SECONDS_MAX)
        time.sleep(REST_SECONDS)
        scaled = measure_step(side, client, lambda: client.scale("deploy/bench", pods), pods)
        stamp = {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}}
        restart = {"spec": {"template": stamp}}
        restarted = measure_step(side, client, lambda: client.patch("deploy/bench", restart), pods)
        client.delete("deploy/bench")
    return scaled, restarted


def measure_step(side: Knarr, client: SyncClient, begin: object, pods: int) -> Work:
    assert callable(begin)
    roles = side.roles()
    before = {role: processes.cpu_precise(pid) for role, pid in roles.items()}
    generation, started = client.get("deploy/bench").metadata.generation, time.monotonic()
    begin()

    def done(item: dict[str, dict[str, int]]) -> bool:
        status = item["status"]
        counts = [status.get(name, 0) for name in ("replicas", "updatedReplicas", "readyReplicas")]
        return status.get("observedGeneration", 0) > generation and counts == [pods] * 3

    client.wait("deploy/bench", done, timeout=READY_SECONDS_MAX)
    seconds = time.monotonic() - started
    time.sleep(REST_SECONDS)
    used = {role: processes.cpu_precise(pid) - before[role] for role, pid in roles.items()}
    return Work(seconds, {role: spent / pods * 1e3 for role, spent in used.items()})


def bound_seconds(side: Side, pods: int = MANY) -> float:
    """Seconds from scaling a Deployment until every pod has a node, on nodes that exist only as objects."""
    capacity = {"cpu": "64", "memory": "256Gi", "pods": str(PODS_A_NODE)}
    status = {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
    with Client.sync(side.kubeconfig) as client:
        for number in range(pods // PODS_A_NODE + 2):
            node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": f"bench-{number}"}}
            made = client.create(node)
            client.patch(made, {"status": status}, subresource="status")
            client.patch(made, {"spec": {"taints": None}})  # a new node has one until it is Ready
        client.apply(deployment(0))
        client.wait("deploy/bench", lambda item: "observedGeneration" in item.get("status", {}), timeout=60)
        began, bound = time.monotonic(), set()
        client.scale("deploy/bench", pods)
        for event in client.watch("pods", fields="spec.nodeName!="):
            bound.add(event.object["metadata"]["name"])
            if len(bound) >= pods:
                break
        return time.monotonic() - began
