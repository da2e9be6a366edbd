"""Goal: a node works in an unprivileged system container, where root has every capability but none over the host.
Method: a user namespace with 65,536 ids, and mount and network namespaces that it owns."""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.clusters import KNARR, ROOT, Done, eventually, logs, run
from tests.support.hosts import HostCluster
from tests.support.local_volumes import stateful_set

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can map a range of ids")

ADDRESS = "10.201.0.2"
# With a /run of its own, `down` cannot see the pods of other tests, and would delete their results in /var/lib/cni.
BOOT = f"""
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
ip link add eth0 type veth peer name void
for link in lo void eth0; do ip link set $link up; done
ip address add {ADDRESS}/24 dev eth0
ip route add default via 10.201.0.1
"""
SERVICE = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}"
SERVE = "echo stored >/data/index.html; exec httpd -f -p 80 -h /data"
LARGE_TABLE = """
from knarr.network.elements import Elements
from knarr.network.nft import Nft, ServiceTable

table, wanted = ServiceTable(Nft(), "10.244.0.0/16"), Elements()
for number in range(20_000):
    wanted.add("addresses", f"10.96.{number >> 8}.{number & 255}")
assert table.apply(wanted) == 20_000
assert table.apply(wanted) == 0, "the table counts as changed by another program"
assert table.nft.run("list set ip knarr addresses").count("10.96.") == 20_000
"""
MOUNT_IMAGE = """
import sys
from pathlib import Path
from knarr.agent.host import mounts

mounts.mount_read_only(mounts.MountSource("bind", sys.argv[1]), Path(sys.argv[1], "image"))
"""
READ_IDS = "from knarr.agent.user_namespaces import id_ranges as ids; print(ids.first_free(*ids.read_host_ranges()))"


@dataclass
class Container(HostCluster):
    """Only its commands reach it. `http` would connect from the test's own network."""

    holder: int = 0  # a process in the container's namespaces

    @property
    def prefix(self) -> tuple[str, ...]:
        return ("nsenter", f"--target={self.holder}", "--user", "--net", "--mount", f"--wd={ROOT}")

    def python(self, code: str) -> Done:
        return run(*self.prefix, sys.executable, "-c", code)


@contextmanager
def new_container(tmp_path: Path, host_setup: str = "true") -> Iterator[Container]:
    """host_setup: a command that changes the mounts which the container inherits.

    With only id 0 mapped, its root could not reach a checkout below another user's home."""
    script = f"{host_setup} && exec unshare --user --net --mount sh -c 'echo; exec cat'"
    command = ["unshare", "--mount", "sh", "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline(), "the namespaces were not created"
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{holder.pid}/{name}").write_text("0 0 65536")
        yield Container(tmp_path / "data", ADDRESS, 6443, "cri", holder=holder.pid)


@pytest.fixture
def container(tmp_path: Path) -> Iterator[Container]:
    with new_container(tmp_path) as made:
        assert run(*made.prefix, "sh", "-ec", BOOT).code == 0
        yield made


def test_a_pod_serves_its_volume_through_a_service(container: Container, images: Path) -> None:
    try:
        done = container.up()
        assert done.code == 0, done.err + logs(container)
        assert container.knarr("image", "load", images).code == 0
        guaranteed = {"limits": {"cpu": "500m", "memory": "64Mi"}}  # Such a pod asks for the lowest OOM score.
        for manifest in (stateful_set("web", SERVE, resources=guaranteed), SERVICE):
            container.ok("apply", "-f", "-", stdin=manifest)
        fetch = ("exec", "web-0", "--", "timeout", "5", "wget", "-qO-", "http://web")
        eventually(lambda: container.kubectl(*fetch).out == "stored\n")
        checked = container.knarr("check")
        assert checked.code == 0 and "may run containers" in checked.out, checked.out
        assert (done := container.knarr("status")).code == 0, done.err
    finally:
        container.down("--purge")


def test_a_table_is_loaded_although_it_exceeds_the_sockets_buffer(container: Container) -> None:
    done = container.python(LARGE_TABLE)
    assert done.code == 0, done.err[-500:]


def test_a_pod_gets_no_ids_that_the_container_lacks(container: Container) -> None:
    assert "no 65536 ids are free" in container.python(READ_IDS).err


def test_an_image_is_mounted_from_a_disk_that_the_host_has_restricted(tmp_path: Path) -> None:
    with new_container(tmp_path, f"mount -t tmpfs -o nosuid tmpfs {shlex.quote(str(tmp_path))}") as made:
        done = run(*made.prefix, sys.executable, "-c", MOUNT_IMAGE, tmp_path)
    assert done.code == 0, done.err


def test_the_check_names_a_container_without_nesting(tmp_path: Path) -> None:
    """Such a container hides a part of /proc. The kernel then refuses a new mount, which would show that part."""
    with new_container(tmp_path, "mount -t tmpfs tmpfs /proc/fs") as made:
        done = run(*made.prefix, KNARR, "check", "--node-ip", "127.0.0.1", "--data-dir", tmp_path)
    assert "nesting=1" in done.out
