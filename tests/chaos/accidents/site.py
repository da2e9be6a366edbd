"""The cluster that all sequences share: two hosts with real containers, each with a disk that can run low."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.chaos.accidents.api import Api
from tests.chaos.accidents.applications import pod_spec
from tests.chaos.accidents.backups import Backups
from tests.chaos.accidents.mock_operator import ROLE_BINDING
from tests.support.clusters import logs, run
from tests.support.hosts import HostCluster, hosts
from tests.support.nodes import joined
from tests.support.polling import eventually

MASTER, WORKER = "node-1", "node-2"
DISK_BYTES = 4 << 30
SMALL_DISK_BYTES = 160 << 20
FILLER = "filler"
PARTS = ((MASTER, "server"), (MASTER, "controllers"), (MASTER, "agent"), (WORKER, "agent"))


@dataclass(frozen=True)
class Node:
    """low_shares: the free shares of its disk to test."""

    host: HostCluster
    disk: Path
    volumes: Path
    low_shares: tuple[float, ...]

    def free_share(self) -> float:
        usage = shutil.disk_usage(self.disk)
        return usage.free / usage.total

    def fill(self, free_share: float) -> None:
        used = shutil.disk_usage(self.disk).used
        size = max(SMALL_DISK_BYTES, 2 * used)
        with (self.disk / FILLER).open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, int(size * (1 - free_share)) - used)
        self._resize(size)

    def free(self) -> None:
        self._resize(DISK_BYTES)
        (self.disk / FILLER).unlink(missing_ok=True)

    def _resize(self, size_bytes: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={size_bytes}", self.disk], check=True)


@dataclass(frozen=True)
class Site:
    folder: Path
    nodes: dict[str, Node]
    backups: Backups

    @property
    def master(self) -> HostCluster:
        return self.nodes[MASTER].host

    def kubeconfig_of(self, user: str) -> str:
        """An administrator with another name. Without one each, two sequences' Helm commands could share an entry."""
        pki = self.master.data_dir / "pki"
        server = f"https://{self.master.address}:{self.master.port}"
        cluster = {"server": server, "certificate-authority": str(pki / "ca.crt")}
        login = {"client-certificate": str(pki / "admin.crt"), "client-key": str(pki / "admin.key")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "site", "cluster": cluster}],
            "users": [{"name": user, "user": login | {"as": user, "as-groups": ["system:masters"]}}],
            "contexts": [{"name": user, "context": {"cluster": "site", "user": user, "namespace": user}}],
            "current-context": user,
        }
        return json.dumps(config)

    def kill(self, node: str, role: str) -> None:
        """Kill a part of knarr, and wait until the supervisor has started it again."""
        host = self.nodes[node].host
        os.kill(pid := host.pid(role), signal.SIGKILL)
        state = host.data_dir / "run" / "state.json"
        eventually(lambda: (json.loads(state.read_bytes())["roles"].get(role) or {"pid": pid})["pid"] != pid)

    def free_disks(self, api: Api) -> None:
        """Give the disks their size back."""
        for node in self.nodes.values():
            node.free()
        eventually(lambda: not pressed_nodes(api), seconds=420, step=0.5)


def pressed_nodes(api: Api) -> list[str]:
    return [
        name
        for name, node in api.by_name("/api/v1/nodes").items()
        if any(each["type"] == "DiskPressure" and each["status"] == "True" for each in node["status"]["conditions"])
    ]


@contextmanager
def running_site(folder: Path, images: Path) -> Iterator[Site]:
    """The master has only its volumes on its small disk, and the worker its whole data directory. When the block ends,
    `folder` has the hosts' logs."""
    with hosts(2) as [first, second], ExitStack() as stack:
        disks = {name: stack.enter_context(_disk(folder / name)) for name in (MASTER, WORKER, "store")}
        (volumes := disks[MASTER] / "volumes").mkdir()
        backups = Backups(folder / "backups")
        flags = (
            f"--volumes-dir={volumes}",
            f"--volume-backup-dir={backups.directory}",
            f"--volume-backup-password-file={backups.password_file}",
            "--volume-backup-schedule-cron=none",
        )
        master = HostCluster(disks["store"] / "data", first[1], 6443, "cri", flags, namespace=first[0], hostname=MASTER)
        stack.callback(master.down, "--purge")
        done = master.up()
        assert done.code == 0, done.err + logs(master)
        worker = stack.enter_context(joined(master, disks[WORKER] / "data", WORKER, second[1], second[0]))
        for host in (master, worker):
            stack.callback(shutil.copytree, host.data_dir / "logs", folder / f"{host.node}-logs")
            import_images(f"unix://{host.socket}", images)
        with closing(Api(master)) as api:
            _prepare(api)
        nodes = {  # Below its threshold, the worker would also evict pods.
            MASTER: Node(master, disks[MASTER], volumes, (0.03, 0.12, 0.2)),
            WORKER: Node(worker, disks[WORKER], worker.data_dir / "volumes", (0.18, 0.22, 0.3)),
        }
        yield Site(folder, nodes, backups)


def _prepare(api: Api) -> None:
    assert api.request("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", ROLE_BINDING)
    # A node that is low on space removes the images that no pod uses.
    spec = pod_spec("exec sleep 2147483647") | {"nodeName": WORKER, "priorityClassName": "system-node-critical"}
    pod = {"metadata": {"name": "image-keeper"}, "spec": spec | {"terminationGracePeriodSeconds": 0}}
    eventually(lambda: api.request("POST", "/api/v1/namespaces/kube-system/pods", pod))


@contextmanager
def _disk(path: Path) -> Iterator[Path]:
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", path], check=True)
    try:
        yield path
    finally:
        run("umount", "--lazy", path)
