"""Record the decisions of an unmodified kube-scheduler for random clusters, and compare knarr's scheduler with them.

usage: python -m tests.peers.oracle.scheduler [--cases 280] [--seed 1] [--out FILE]

Needs no root. Without --out, the decisions go to a temporary file, and `cargo test` compares them.
rust/knarr-scheduler/testdata/decisions.json was made with --out; each run of the Rust tests compares with it.

kube-scheduler logs the score of every feasible node. Where no node fits, its message is compared.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TextIO

from tests.peers.differential.record import path as collection_path
from tests.peers.oracle.decisions import NAMESPACES, Object, case
from tests.support.http2 import Connection
from tests.support.peer import APISERVER, ETCD, SCHEDULER, Peer
from tests.support.programs import ROOT

DEADLINE_SECONDS = 120.0
SEEN_SECONDS = 0.05
"""kube-scheduler handles nodes, pods with a node and pods without one separately. After this time it has seen what was
created before."""
REGRESSIONS = (4994, 7617, 8127)
"""Seeds for which knarr once decided differently. Every run includes them."""
SCORE = re.compile(r'"Calculated node\'s final score for pod" pod="([^"]+)" node="([^"]+)" score=(-?\d+)')
FLAGS = {
    ETCD: ["--unsafe-no-fsync"],
    APISERVER: [
        "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition,Priority,StorageObjectInUseProtection"
    ],
}


class Server:
    """A kube-apiserver, spoken to as an administrator."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def call(self, method: str, path: str, body: Object | None = None) -> tuple[int, Any]:
        code, content = self.connection.request(method, path, b"" if body is None else json.dumps(body).encode())
        return code, json.loads(content)

    def create(self, item: Object) -> None:
        code, answer = self.call("POST", collection_path(item), item)
        assert code == 201, answer
        if "status" in item and item["kind"] != "Node":
            code, answer = self.call("PUT", f"{object_path(item)}/status", answer | {"status": item["status"]})
            assert code == 200, answer


def object_path(item: Object) -> str:
    return f"{collection_path(item)}/{item['metadata']['name']}"


@contextmanager
def kubernetes(folder: Path) -> Iterator[tuple[Server, TextIO]]:
    """etcd, kube-apiserver and kube-scheduler, and the scheduler's log."""
    with Peer(folder / "peer", controllers=False, flags=FLAGS).running() as peer:
        config = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": str(peer.kubeconfig), "qps": 1000, "burst": 1000},
            "leaderElection": {"leaderElect": False},
            "percentageOfNodesToScore": 100,
        }
        (folder / "scheduler.json").write_text(json.dumps(config))
        peer.spawn(SCHEDULER, f"--config={folder / 'scheduler.json'}", "--secure-port=0", "--vmodule=schedule_one=10")
        with peer.connect() as connection, peer.log(SCHEDULER).open() as log:
            yield Server(connection), log


def decide(server: Server, log: TextIO, seed: int) -> Object:
    """What kube-scheduler decides for one case."""
    objects, pod = case(seed)
    others = [item for item in objects if item["kind"] != "Pod"]
    for item in others:
        server.create(item)
    time.sleep(SEEN_SECONDS)
    for item in objects:
        if item["kind"] == "Pod":
            server.create(item)
    time.sleep(SEEN_SECONDS)
    server.create(pod)
    meta = pod["metadata"]
    end = time.monotonic() + DEADLINE_SECONDS
    decision: Object = {}
    while not decision:
        assert time.monotonic() < end, f"case {seed}: kube-scheduler does not decide"
        found = server.call("GET", object_path(pod))[1]
        conditions = found.get("status", {}).get("conditions", [])
        if found["spec"].get("nodeName"):
            decision = {"node": found["spec"]["nodeName"]}
        elif conditions:
            decision = {"message": conditions[0]["message"]}
        elif found["status"].get("nominatedNodeName"):  # The pod waits there for its volumes.
            decision = {"node": found["status"]["nominatedNodeName"]}
        else:
            time.sleep(0.01)
    name = f"{meta['namespace']}/{meta['name']}"
    scores = {node: int(score) for of, node, score in SCORE.findall(log.read()) if of == name}
    for namespace in NAMESPACES:
        server.call("DELETE", f"/api/v1/namespaces/{namespace}/pods?gracePeriodSeconds=0")
    for item in others:
        server.call("DELETE", object_path(item))
    return {"seed": seed, "objects": objects, "pod": pod, **decision, "scores": scores}


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--cases", type=int, default=280)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        out = given.out or Path(folder) / "decisions.json"
        with kubernetes(Path(folder)) as (server, log):
            for name, labels in NAMESPACES.items():
                server.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
            seeds = sorted({*range(given.seed, given.seed + given.cases), *REGRESSIONS})
            cases = [decide(server, log, seed) for seed in seeds]
        lines = ",\n".join(json.dumps(each, separators=(",", ":")) for each in cases)
        out.write_text(f"[\n{lines}\n]\n")
        placed = sum("node" in each for each in cases)
        print(f"{len(cases)} decisions of kube-scheduler, {placed} of them with a node", flush=True)
        if given.out:
            return 0
        test = ("cargo", "test", "--release", "--locked", "-p", "knarr-scheduler", "--test", "main", "decisions::")
        return subprocess.run(test, cwd=ROOT, env=os.environ | {"DECISIONS": str(out)}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
