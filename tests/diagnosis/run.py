"""Starts a cluster with one real node in namespaces of its own, and runs the tests against it. See tests/why.sh."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from bench.harness.sides import Knarr, local_images
from bench.peer import CONTROL_PLANE, CONTROLLERS, KUBELET, PROXY, Peer
from bench.programs import program
from tests.kubelet import node
from tests.kubelet.cases.base import DATA

HERE = Path(__file__).parent


def main(side: str, *arguments: str) -> int:
    if os.getpid() != 1:  # in the namespaces, nothing can be downloaded
        local_images()
        for name in (*CONTROL_PLANE, KUBELET, PROXY) if side == "kubernetes" else ():
            program(name)
        return subprocess.run([*node.UNSHARE, sys.executable, "-m", "tests.diagnosis.run", side, *arguments]).returncode
    node.prepare_namespaces()
    directory = DATA / side
    flags = {CONTROLLERS: ["--kube-api-qps=200", "--kube-api-burst=400"]}
    with (Peer(directory, flags=flags) if side == "kubernetes" else Knarr(directory)).running(node=True) as cluster:
        environment = os.environ | {"TARGET_KUBECONFIG": str(cluster.kubeconfig), "NODE_PID": str(cluster.node()[0])}
        files = [HERE / "test_broken.py", HERE / "whole_cluster.py", HERE / "slow.py"]
        return subprocess.run([sys.executable, "-m", "pytest", *files, *arguments], env=environment).returncode


if __name__ == "__main__":
    raise SystemExit(main(*sys.argv[1:]))
