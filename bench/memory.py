"""The resident memory of stored pods and idle watches. It is computed from the difference between two numbers of
them, so the base memory does not matter."""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from bench.harness.results import KNARR, Figure, column
from tests.support import objects, processes
from tests.support.http2 import Connection, Request
from tests.support.sides import Knarr, Side

PODS, WATCHES = 50_000, 10_000
WARM = 2000
IN_FLIGHT = 64
# a server allows this many streams per connection; use slightly fewer
WATCHES_PER_CONNECTION = 200

MakePod = Callable[[int], dict[str, Any]]


def measure(directory: Path) -> list[Figure]:
    """Each figure has a new server, so that none reuses the memory that another has freed."""
    parts: dict[str, Callable[[Side, Sequence[int]], float]] = {
        f"an idle watch, of {WATCHES:,}": lambda side, pids: bytes_per_watch(side, pids, WATCHES),
        f"a stored replica, of {PODS:,}": lambda side, pids: bytes_per_pod(side, pids, PODS),
        f"a stored pod that is no replica, of {PODS:,}": lambda side, pids: bytes_per_pod(side, pids, PODS, _unique),
    }
    rows = []
    for number, (label, part) in enumerate(parts.items()):
        with Knarr(directory / f"data-{number}").running() as side:
            rows.append((label, "bytes", part(side, side.control() + side.node())))
    return column(KNARR, rows)


def _unique(number: int) -> dict[str, Any]:
    """Its name has no beginning in common with the others either, so the store shares nothing."""
    return objects.unique_pod(f"u{number:06d}-pod")


def bytes_per_pod(side: Side, pids: Sequence[int], pods: int, make: MakePod = objects.pod, warm: int = WARM) -> float:
    """Growth of the resident memory of `pids` per pod, for `pods` more pods. The first `warm` pods are not counted.
    Raises AssertionError if a create fails."""
    with side.connect() as client:
        objects.prepare_namespace(client)
        create(client, map(make, range(warm)))
        before = processes.settled_bytes(pids)
        create(client, map(make, range(warm, warm + pods)))
        return (processes.settled_bytes(pids) - before) / pods


def bytes_per_watch(side: Side, pids: Sequence[int], watches: int, warm: int = 400) -> float:
    """Growth of the resident memory per watch, for `watches` more idle watches. One event then shows that each of them
    works. Raises AssertionError if one does not."""
    path = f"/api/v1/namespaces/{objects.NAMESPACE}/configmaps"
    connections: list[Connection] = []
    alive = [0]

    def count(data: bytes) -> None:
        alive[0] += data.count(b"\n")

    def hold(number: int) -> None:
        for index in range(number):
            if index % WATCHES_PER_CONNECTION == 0:
                connections.append(side.connect())
            # with a selector, like informers; each one is a separate watcher
            connections[-1].start(
                Request("GET", f"{path}?watch=1&labelSelector=run%3Dbench&resourceVersion={revision}"), count
            )
            if index % 50 == 49:
                while any(not stream.status for stream in connections[-1].streams.values()):
                    connections[-1].receive()

    with side.connect() as client:
        objects.prepare_namespace(client)
        code, body = client.request("GET", f"{path}?limit=1")
        assert code == 200, body
        revision = body.split(b'"resourceVersion":"', 1)[1].split(b'"', 1)[0].decode()
        try:
            hold(warm)
            before = processes.settled_bytes(pids)
            hold(watches)
            grown = processes.settled_bytes(pids) - before
            made = b'{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"alive","labels":{"run":"bench"}}}'
            code, body = client.request("POST", path, made)
            assert code == 201, body
            for connection in connections:
                connection.idle(0.05)
            for _ in range(40):
                if alive[0] == warm + watches:
                    break
                for connection in connections:
                    connection.idle(0.02)
            assert alive[0] == warm + watches, f"{alive[0]} of {warm + watches} watches got the event"
        finally:
            for connection in connections:
                connection.close()
            client.request("DELETE", f"{path}/alive")
        return grown / watches


def create(client: Connection, pods: Iterable[dict[str, Any]]) -> None:
    outcome = client.many(map(objects.create, pods), IN_FLIGHT)
    assert not outcome.failed, outcome.first_error
