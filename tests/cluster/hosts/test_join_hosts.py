"""Goal: `knarr join` creates a node that runs pods and shows their logs to a master. `knarr leave` drains it and
leaves nothing behind. Missing packages are named before anything is changed. Method: hosts with real containers in
separate network namespaces."""

import os
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import KNARR, Done, eventually, logs, run
from tests.support.hosts import HostCluster, Traces, hosts

POD = """
apiVersion: v1
kind: Pod
metadata: {name: there}
spec:
  nodeName: second
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: "knarr.dev/busybox:1", command: [sh, -c, "echo here; exec sleep 86400"]}]
"""


def join(master: HostCluster, node: HostCluster, *flags: str) -> Done:
    """What `knarr token create --print-join-command` prints, typed on the other host."""
    done = run(*master.prefix, KNARR, "token", "create", "--print-join-command", "--data-dir", master.data_dir)
    assert done.code == 0, done.err
    words = done.out.split()[1:]
    return run(*node.prefix, KNARR, *words, "--data-dir", node.data_dir, "--node-name", node.node, *flags)


def test_a_host_joins_runs_pods_and_leaves(tmp_path: Path, images: Path) -> None:
    assert os.geteuid() == 0, "tests with real containers need root"
    with hosts(2) as places:
        first, second = (
            HostCluster(tmp_path / node, address, 6443, "cri", node=node, namespace=name)
            for node, (name, address) in zip(("first", "second"), places, strict=True)
        )
        traces = Traces(second)
        try:
            done = first.up()
            assert done.code == 0, done.err + logs(first)
            done = join(first, second, "--node-ip", "192.0.2.7")
            assert done.code == 1 and "192.0.2.7 is not an address of this host" in done.err.splitlines()[0], done
            assert not second.data_dir.exists()
            done = join(first, second)
            assert done.code == 0, done.err + logs(second)
            (address,) = (
                each["address"]
                for each in first.json("get", "node", "second")["status"]["addresses"]
                if each["type"] == "InternalIP"
            )
            assert address == second.address, "the one that leads to the master"
            import_images(f"unix://{second.socket}", images)
            first.ok("apply", "-f", "-", stdin=POD)
            first.ok("wait", "--for=condition=Ready", "pod/there", "--timeout=120s")
            assert eventually(lambda: first.kubectl("logs", "there").out) == "here\n"
            traces.note()
            done = run(*second.prefix, KNARR, "leave", "--data-dir", second.data_dir)
            assert done.code == 0, done.err
            assert traces.left() == []
            assert [node["metadata"]["name"] for node in first.json("get", "nodes")["items"]] == ["first"]
        finally:
            for made in (second, first):
                if made.data_dir.exists():
                    made.down("--purge")
