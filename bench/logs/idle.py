"""An agent with 100 idle pods, with and without the log store."""

from __future__ import annotations

import json
import time
from pathlib import Path

from knarr import Client

from bench.harness.isolation import isolated
from bench.harness.latency import pod
from bench.harness.results import Figure, column
from tests.support import processes
from tests.support.sides import Knarr

PODS = 100
CALM_SECONDS, IDLE_SECONDS = 15, 30


def measure(directory: Path) -> list[Figure]:
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    figures = []
    for name, flag in (("without", "--no-logs-collect"), ("with", "--logs-collect")):
        with Knarr(directory / name, [flag]).running(node=True) as side:
            with Client.sync(kubeconfig=str(side.kubeconfig)) as client:
                for number in range(PODS):
                    made = json.loads(pod(f"idle-{number}"))
                    made["spec"]["containers"][0]["command"] = ["sh", "-c", "seq 1000; exec sleep 3600"]
                    client.create(made)
                for number in range(PODS):
                    client.wait(f"pod/idle-{number}", "condition=Ready", timeout=600)
            time.sleep(CALM_SECONDS)
            (agent,) = side.node()
            before = processes.cpu_precise(agent)
            time.sleep(IDLE_SECONDS)
            share = (processes.cpu_precise(agent) - before) / IDLE_SECONDS
            memory = processes.resident_bytes([agent]) / processes.MB
            figures += column(f"{name} logs", [("CPU", "% of a core", share * 100), ("memory", "MB", memory)])
    return figures
