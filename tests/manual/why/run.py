"""Starts a cluster with one real node in namespaces of its own, and runs the tests against it. See tests/manual.sh
why."""

import os
import subprocess
import sys
from pathlib import Path

from tests.peers.kubelet import node
from tests.peers.kubelet.cases.base import DATA
from tests.support.peer import CONTROL_PLANE, CONTROLLERS, KUBELET, PROXY, Peer
from tests.support.programs import ROOT, program
from tests.support.sides import Knarr, local_images

HERE = Path(__file__).parent


def main(side: str, *arguments: str) -> int:
    if os.getpid() != 1:  # in the namespaces, nothing can be downloaded
        local_images()
        for name in (*CONTROL_PLANE, KUBELET, PROXY) if side == "kubernetes" else ():
            program(name)
        return subprocess.run(
            [*node.UNSHARE, sys.executable, "-m", "tests.manual.why.run", side, *arguments]
        ).returncode
    node.prepare_namespaces()
    directory = DATA / side
    flags = {CONTROLLERS: ["--kube-api-qps=200", "--kube-api-burst=400"]}
    with (Peer(directory, flags=flags) if side == "kubernetes" else Knarr(directory)).running(node=True) as cluster:
        environment = os.environ | {"TARGET_KUBECONFIG": str(cluster.kubeconfig), "NODE_PID": str(cluster.node()[0])}
        files = [ROOT / "tests/cluster/diagnosis/test_broken.py", HERE / "test_whole_cluster.py", HERE / "test_slow.py"]
        command = [sys.executable, "-m", "pytest", "-m", "manual or not manual", *files, *arguments]
        return subprocess.run(command, env=environment).returncode


if __name__ == "__main__":
    raise SystemExit(main(*sys.argv[1:]))
