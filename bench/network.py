"""The pod network of two hosts on one machine: TCP between their pods, compared with TCP between the hosts, and how
soon Services work after they are created."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from knarr import Client
from knarr.sdk.sync import SyncClient

from bench.harness import latency
from bench.harness.isolation import isolated
from bench.harness.results import KNARR, Figure
from tests.support.host_clusters import two_hosts
from tests.support.sides import local_images

PORT, ROUNDS, SERVICES = 9100, 5, 1000
SECONDS_MAX = 300
SINK = f"""
import socket
with socket.create_server(("", {PORT})) as server:
    print(flush=True)
    while True:
        with server.accept()[0] as peer:
            while peer.recv(1 << 20):
                pass
"""
SEND = f"""
import socket, sys, time
with socket.create_connection((sys.argv[1], {PORT})) as peer:
    began, count, data = time.monotonic(), 0, bytes(1 << 20)
    while time.monotonic() - began < 1:
        count += peer.send(data)
    print(count * 8 / 1e9 / (time.monotonic() - began))
"""
# Prints the time at which the first connection succeeds. The clock is the same in all processes.
CONNECT = f"""
import socket, sys, time
print(flush=True)
address = input()
while True:
    with socket.socket() as probe:
        probe.settimeout(0.02)
        if probe.connect_ex((address, {PORT})) == 0:
            sys.exit(print(time.monotonic()))
    time.sleep(0.005)
"""


def measure(directory: Path) -> list[Figure]:
    return isolated(measure_here, directory)


def python(enter: Sequence[str], program: str) -> subprocess.Popen[str]:
    """Start a program in a network namespace, and wait for its first line."""
    process = subprocess.Popen(
        [*enter, sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert process.stdout and process.stdout.readline()
    return process


def gigabits(enter: Sequence[str], address: str) -> float:
    return float(
        subprocess.run([*enter, sys.executable, "-c", SEND, address], stdout=subprocess.PIPE, check=True).stdout
    )


def services_seconds(client: SyncClient, enter: Sequence[str], prefix: str, count: int) -> float:
    """From the first create until the last of these Services, which all select the second pod, takes a connection."""
    spec = {"selector": {"node": "node-2"}, "ports": [{"port": PORT}]}
    with python(enter, CONNECT) as probe:
        try:
            began = time.monotonic()
            for number in range(count):
                metadata = {"name": f"{prefix}-{number}"}
                last = client.create({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
            return float(probe.communicate(f"{last.spec.clusterIP}\n", SECONDS_MAX)[0]) - began
        finally:
            probe.kill()


def start_pod(client: SyncClient, node: str) -> str:
    """Returns its address."""
    pod: dict[str, Any] = json.loads(latency.pod(node))
    pod["metadata"]["labels"], pod["spec"]["nodeName"] = {"node": node}, node
    client.create(pod)
    return str(client.wait(f"pod/{node}", "condition=Ready", timeout=SECONDS_MAX).status.podIP)


def measure_here(directory: Path) -> list[Figure]:
    with two_hosts(directory, local_images()) as (near, far), Client.sync(near.kubeconfig) as client:
        start_pod(client, near.node)
        far_pod_address = start_pod(client, far.node)
        near_pod, far_pod = (("nsenter", f"--net=/proc/{min(host.tasks().values())}/ns/net") for host in (near, far))
        sinks = [python(enter, SINK) for enter in (far.prefix, far_pod)]
        try:
            rounds = [(gigabits(near.prefix, far.address), gigabits(near_pod, far_pod_address)) for _ in range(ROUNDS)]
            many = services_seconds(client, near_pod, "many", SERVICES)
            one = services_seconds(client, near_pod, "one", 1)
        finally:
            for sink in sinks:
                sink.kill()
                sink.communicate()
    between_hosts, between_pods = map(max, zip(*rounds, strict=True))
    return [
        Figure("TCP between the hosts", "Gbit/s", {KNARR: between_hosts}),
        Figure("TCP between their pods", "Gbit/s", {KNARR: between_pods}),
        Figure(f"{SERVICES:,} Services created one by one, until the last works", "s", {KNARR: many}),
        Figure("one more, until it works", "s", {KNARR: one}),
    ]
