"""Goal: `knarr up --cri ENDPOINT` uses an existing containerd, and touches only sandboxes of this node. Method: a
separate containerd with its own CNI network contains an unrelated sandbox, and one that an earlier run of this node
left behind. The latter is removed at the start, and the node's own ones at `down`. The unrelated one and the
containerd keep running."""

import os
import signal
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.kits.system.process import Process

from tests.cluster.supervision.test_lifecycle_hosts import PODS
from tests.support.clusters import Done, eventually, logs, run
from tests.support.hosts import HostCluster, hosts

SCRIPT = Path(__file__).with_name("existing_containerd.py")


@dataclass
class Somebody:
    """A containerd on a host that does not belong to knarr."""

    namespace: str
    endpoint: str
    pid: int

    def ctr(self, *arguments: str) -> Done:
        return run("ctr", "--address", self.endpoint.removeprefix("unix://"), "--namespace", "k8s.io", *arguments)

    def tasks(self) -> set[str]:
        rows = [line.split() for line in self.ctr("tasks", "list").out.splitlines()[1:]]
        return {row[0] for row in rows if row[2] == "RUNNING"}


@pytest.fixture
def somebody(tmp_path: Path) -> Iterator[tuple[Somebody, str]]:
    """A containerd on its own host, and the host's address. Afterwards it is removed with its containers."""
    assert os.geteuid() == 0, "tests with real containers need root"
    with hosts(1) as [(namespace, address)]:
        folder = tmp_path / "c"  # short enough for the path of a socket
        made = run("nsenter", f"--net=/run/netns/{namespace}", sys.executable, SCRIPT, "start", folder)
        assert made.code == 0, made.err
        pid = int((folder / "agent" / "containerd" / "containerd.pid").read_text().split()[0])
        found = Somebody(namespace, made.out.strip(), pid)
        try:
            yield found, address
        finally:
            cleared = run("nsenter", f"--net=/run/netns/{namespace}", sys.executable, SCRIPT, "clear", found.endpoint)
            assert cleared.code == 0, cleared.err
            os.kill(pid, signal.SIGTERM)
            eventually(lambda: Process.of(pid) is None)
            run("sh", "-c", f"grep -o ' {tmp_path}[^ ]*' /proc/self/mounts | sort -r | xargs -r umount -l")


def test_only_our_own_sandboxes_are_touched(somebody: tuple[Somebody, str], tmp_path: Path, images: Path) -> None:
    there, address = somebody
    made = HostCluster(tmp_path / "data", address, 6443, "cri", ("--cri", there.endpoint), namespace=there.namespace)
    import_images(there.endpoint, images)
    before = run(*made.prefix, sys.executable, SCRIPT, "sandboxes", there.endpoint, made.data_dir, made.node)
    assert before.code == 0, before.err
    stranger, orphan = before.out.split()
    assert there.tasks() == {stranger, orphan}
    try:
        done = made.up()
        assert done.code == 0, done.err + logs(made)
        eventually(lambda: there.tasks() == {stranger})
        assert "containerd" not in made.status()["roles"]  # type: ignore[operator]
        made.ok("apply", "-f", "-", stdin=PODS)
        made.ok("rollout", "status", "deployment/web", "--timeout=120s")
        made.ok("wait", "--for=condition=Ready", "pod/mapped", "--timeout=120s")
        running = there.tasks()
        assert stranger in running and len(running) == 1 + 6
        # its CNI network is unchanged
        assert {pod["status"]["podIP"].rpartition(".")[0] for pod in made.json("get", "pods")["items"]} == {"10.99.0"}
        assert not (made.data_dir / "agent" / "containerd").exists()
        # neither a crash nor a stop of all our processes restarts or ends a container
        for role in ("supervisor", "server", "controllers", "agent"):
            os.kill(made.pid(role), signal.SIGKILL)
            if role == "supervisor":
                eventually(lambda: not made.status()["roles"]["supervisor"]["running"])  # type: ignore[index]
        assert made.up().code == 0
        eventually(lambda: made.status()["node"]["ready"])  # type: ignore[index]
        assert there.tasks() == running
        done = made.down()
        assert done.code == 0, done.err
        assert there.tasks() == {stranger}
        assert Process.of(there.pid) is not None
        links = run(*made.prefix, "ip", "-br", "link").out
        assert "somebody0" in links and "knarr" not in links
    finally:
        if made.data_dir.exists():
            done = made.down("--purge")
            assert done.code == 0, done.err
    assert there.tasks() == {stranger}
