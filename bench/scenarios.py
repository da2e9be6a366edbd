"""A small run of each included scenario. The tests run them against knarr, and `python -m tools scenarios` against
Kubernetes."""

import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.peer import APISERVER, Peer

SMALL = {
    "density": "--nodes 2 --count 5 --duration 0.5",
    "churn": "--nodes 2 --duration 0.5",
    "rollout": "--nodes 2 --count 1",
    "operator": "--nodes 2 --count 3",
    "workloads": "--nodes 2 --count 6 --duration 1 --rate 10",
    "watch-storm": "--count 5 --duration 0.5",
    "list-storm": "--count 5 --duration 0.5",
}
FAILOVER = "--duration 20 --rate 10"
"""This scenario kills a server after 5 s. Somebody must restart it in the remaining time, even on a busy machine."""


def main() -> int:
    """Every scenario against a real kube-apiserver. Returns the exit code."""
    with (
        tempfile.TemporaryDirectory(prefix="knarr-scenarios-") as folder,
        Peer(Path(folder) / "peer").running() as peer,
    ):
        codes = [run(peer, name, flags) for name, flags in SMALL.items()]
        with restart_when_killed(peer):
            codes.append(run(peer, "failover", FAILOVER))
    return max(codes)


def run(peer: Peer, name: str, flags: str) -> int:
    """1 if a scenario could not run or left objects behind. Missed service levels are the peer's own."""
    print(f"\n== {name} {flags}", flush=True)
    knarr = str(Path(sys.executable).with_name("knarr"))
    command = [knarr, "load", name, *flags.split(), "--kubeconfig", str(peer.kubeconfig)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    left = peer.get("/api/v1/namespaces?labelSelector=knarr.dev%2Fload") or b""
    return 0 if done.stdout and b'"items":[]' in left else 1


@contextmanager
def restart_when_killed(peer: Peer) -> Iterator[None]:
    """Restart the peer's API server when it ends, like a kubelet does with a static pod."""
    over = threading.Event()

    def watch() -> None:
        while peer.processes[APISERVER].poll() is None:
            if over.wait(0.05):
                return
        peer.respawn(APISERVER)

    watching = threading.Thread(target=watch)
    watching.start()
    try:
        yield
    finally:
        over.set()
        watching.join()
