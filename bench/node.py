"""A cluster of one machine with real containers: its memory and CPU time while idle, and how soon a pod is Ready."""

import time
from pathlib import Path

from bench.harness.isolation import isolated
from bench.harness.latency import ready_seconds
from bench.harness.results import Figure, column
from tests.support import peer, processes
from tests.support.programs import program
from tests.support.sides import Knarr, Side

# how long to wait after a start until the processes are idle, and how long to measure then
CALM_SECONDS, IDLE_SECONDS = 10, 15


def measure(directory: Path) -> list[Figure]:
    for name in (*peer.CONTROL_PLANE, peer.KUBELET, peer.PROXY, "kubectl"):
        program(name)
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    return [figure for make in (peer.Peer, Knarr) for figure in measure_side(make(directory / make.name))]


def measure_side(side: Side) -> list[Figure]:
    with side.running(node=True):
        time.sleep(CALM_SECONDS)
        control, node = side.control(), side.node()
        idle_share = processes.idle_share(control + node, IDLE_SECONDS)
        rows = [
            ("idle CPU of control plane and node", "% of a core", idle_share * 100),
            ("idle memory of the control plane", "MB", processes.resident_bytes(control) / processes.MB),
            ("idle memory of the node", "MB", processes.resident_bytes(node) / processes.MB),
            ("pod from `kubectl apply` until Ready", "s", ready_seconds(side)),
        ]
    return column(side.name, rows)
