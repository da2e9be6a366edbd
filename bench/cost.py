"""The server's CPU time for creating one Pod, and for renewing one Lease, compared with the floor: as many requests
from the same client, in turn."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.harness.results import KNARR, Figure, column
from tests.support import objects, processes
from tests.support.http2 import Connection, Request
from tests.support.servers import Composed, Floor

ROUNDS = 3
CREATES = 2000
IN_FLIGHT = 32
LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{objects.NAMESPACE}/leases"


@dataclass(frozen=True)
class Cost:
    """CPU microseconds of the server process for each request."""

    floor_us: float
    plain_us: float
    hooked_us: float


def measure(directory: Path) -> list[Figure]:
    cost, (floor_us, renewal_us) = hook_cost(directory), renewal_cost(directory)
    rows = (
        ("create a pod", "times the baseline", cost.plain_us / cost.floor_us),
        ("create a pod, with a Python hook", "times the baseline", cost.hooked_us / cost.floor_us),
        ("renew a Lease", "times the baseline", renewal_us / floor_us),
    )
    return column(KNARR, rows)


def hook_cost(folder: Path) -> Cost:
    """Measure all three. Raises AssertionError if a request fails or the hook is not called."""
    least: dict[str, float] = {}
    with (
        Composed(folder / "plain", "127.0.0.23") as plain,
        Composed(folder / "hooked", "127.0.0.24") as hooked,
        Floor() as floor,
    ):
        assert hooked.ask("hook") == "hooked"
        clients = {"floor": floor.connect(), "plain": plain.connect(), "hooked": hooked.connect()}
        for name in ("plain", "hooked"):
            objects.prepare_namespace(clients[name])
        pids = {"floor": floor.pid, "plain": plain.pid, "hooked": hooked.pid}
        for turn in range(ROUNDS + 1):
            for name, client in clients.items():
                cost = create_cost(client, pids[name], f"t{turn}")
                if turn:  # the first warms up
                    least[name] = min(least.get(name, cost), cost)
        made = int(hooked.ask("rows"))
        assert made == CREATES * (ROUNDS + 1), f"the hook was asked {made} times"
        for client in clients.values():
            client.close()
    return Cost(least["floor"], least["plain"], least["hooked"])


def create_cost(client: Connection, pid: int, prefix: str) -> float:
    return cpu_of_each(client, pid, [objects.create_pod(number, prefix) for number in range(CREATES)])


def cpu_of_each(client: Connection, pid: int, requests: list[Request]) -> float:
    """The process's CPU microseconds for each of the requests."""
    before = processes.cpu_precise(pid)
    outcome = client.many(requests, IN_FLIGHT)
    assert not outcome.failed, outcome.first_error
    return (processes.cpu_precise(pid) - before) / len(requests) * 1e6


def renewal_cost(folder: Path) -> tuple[float, float]:
    """CPU microseconds of the floor and of the renewal of a node's Lease. Raises AssertionError if a request fails."""
    least = [float("inf")] * 2
    with Composed(folder / "leases", "127.0.0.25") as server, Floor() as floor:
        client, other = server.connect(), floor.connect()
        code, body = client.request("POST", "/api/v1/namespaces", objects.create_namespace().body)
        assert code == 201, body
        for number in range(CREATES):
            code, body = client.request("POST", LEASES, json.dumps(objects.lease(f"l{number}", objects.now())).encode())
            assert code == 201, body
        for turn in range(ROUNDS + 2):
            fixed = cpu_of_each(other, floor.pid, [objects.create_pod(number, "floor") for number in range(CREATES)])
            renewal = cpu_of_each(client, server.pid, list(renewals(client)))
            if turn > 1:  # the server knows each Lease's updates after the first
                least = [min(least[0], fixed), min(least[1], renewal)]
        client.close()
        other.close()
    return least[0], least[1]


def renewals(client: Connection) -> Iterator[Request]:
    """An update of each Lease that changes only its time, as a kubelet sends it."""
    code, body = client.request("GET", LEASES)
    assert code == 200, body
    for lease in json.loads(body)["items"]:
        lease |= {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
        lease["spec"]["renewTime"] = objects.now()
        yield Request("PUT", f"{LEASES}/{lease['metadata']['name']}", json.dumps(lease).encode())
