"""The same requests on an external etcd: kube-apiserver and knarr, and knarr with its embedded store for comparison.
Each has an empty etcd of its own, with TLS and fsync on. CPU time is that of the server alone."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from bench.harness.results import KUBERNETES, Figure, Unavailable
from bench.rates import ON_ETCD, Workload, rates, run
from tests.support import objects
from tests.support.etcds import Etcd, etcd
from tests.support.peer import APISERVER, Peer
from tests.support.sides import Knarr, Side

STORED = 100_000  # pods; PODS=N: another number
RESTART_SECONDS_MAX = 600.0


def peer_on(directory: Path, store: Etcd) -> Peer:
    files = {"cafile": "ca.crt", "certfile": "etcd.crt", "keyfile": "etcd.key"}
    flags = [f"--etcd-{flag}={store.folder / name}" for flag, name in files.items()]
    servers = ",".join(f"https://{member}" for member in store.members)
    return Peer(directory, flags={APISERVER: [f"--etcd-servers={servers}", *flags]})


SIDES: dict[str, Callable[[Path, Etcd], Side]] = {
    KUBERNETES: peer_on,
    ON_ETCD: lambda directory, store: Knarr(directory, store.flags),
    "the embedded store": lambda directory, _store: Knarr(directory),
}


def count_stored(side: Side) -> int:
    """How many pods the server has."""
    page = json.loads(side.get(f"/api/v1/namespaces/{objects.NAMESPACE}/pods?limit=1") or b"{}")
    return len(page.get("items", [])) + int(page.get("metadata", {}).get("remainingItemCount", 0))


def restart_seconds(side: Side) -> float:
    """From the death of the server until it serves again."""
    [server] = side.serving()
    os.kill(server, signal.SIGKILL)
    killed = time.monotonic()
    if isinstance(side, Peer):  # knarr has a supervisor
        side.respawn(APISERVER)
    while not (side.listening() and side.get("/readyz") == b"ok"):
        if time.monotonic() - killed > RESTART_SECONDS_MAX:
            raise Unavailable(f"{side.name} does not serve {RESTART_SECONDS_MAX:.0f} s after its death")
        time.sleep(0.01)
    return time.monotonic() - killed


def measure(directory: Path) -> list[Figure]:
    pods = int(os.environ.get("PODS", STORED))
    figures = []
    for number, (name, make) in enumerate(SIDES.items()):
        with etcd(directory / f"etcd-{number}") as store, make(directory / str(number), store).running() as side:
            figures += rates(side, name)
            run(side, Workload("fill the store", "create", max(0, pods - count_stored(side)) or 1, 64, prefix="more"))
            seconds = restart_seconds(side)
            if count_stored(side) < pods:
                raise Unavailable(f"{name} has only {count_stored(side)} pods after its restart")
            figures.append(Figure(f"server killed with {pods:,} pods stored, until /readyz", "s", {name: seconds}))
    return figures
