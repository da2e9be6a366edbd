"""Goal: after a restore, a claim does not start empty on one node while another has its earlier data. Method: two hosts
with real containers. The second joins after the snapshot, and keeps running through the restore."""

import json
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.cluster.hosts.test_join_hosts import join
from tests.cluster.volumes.test_storage import CLAIM, pod
from tests.support.clusters import eventually, logs
from tests.support.hosts import HostCluster, hosts


def apply_database(master: HostCluster, node: str, command: str) -> None:
    manifest = json.loads(pod("db", command))
    manifest["spec"]["nodeSelector"] = {"kubernetes.io/hostname": node}
    master.ok("apply", "-f", "-", stdin=CLAIM)
    master.ok("apply", "-f", "-", stdin=json.dumps(manifest))


def test_a_claim_waits_for_the_directory_on_another_node(tmp_path: Path, images: Path) -> None:
    with hosts(2) as places:
        first, second = (
            HostCluster(tmp_path / node, address, 6443, "cri", node=node, namespace=name)
            for node, (name, address) in zip(("first", "second"), places, strict=True)
        )
        try:
            assert (done := first.up()).code == 0, done.err + logs(first)
            assert (done := first.knarr("snapshot", "save", tmp_path / "snapshot")).code == 0, done.err
            assert (done := join(first, second)).code == 0, done.err + logs(second)
            for host in (first, second):
                import_images(f"unix://{host.socket}", images)
            apply_database(first, "second", "echo orders > /data/rows")
            first.ok("wait", "pod/db", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s")
            directory = first.json("get", "pvc", "data")["spec"]["volumeName"]
            assert (done := first.down()).code == 0, done.err
            assert (done := first.knarr("snapshot", "restore", tmp_path / "snapshot")).code == 0, done.err
            assert (done := first.up()).code == 0, done.err + logs(first)

            apply_database(first, "first", "cat /data/rows")
            eventually(lambda: f"node second has the directory {directory}" in first.ok("get", "events"))
            assert (done := first.knarr("status")).code == 1 and f"--from {directory}" in done.err, done.err
            first.ok("wait", "node/second", "--for=condition=Ready", "--timeout=120s")
            done = first.knarr("volume", "restore", "default/data", "--from", directory, "--node", "first")
            assert done.code == 0, done.err
            assert eventually(lambda: first.ok("logs", "db")) == "orders\n"
        finally:
            for host in (second, first):
                if host.data_dir.exists():
                    host.down("--purge")
