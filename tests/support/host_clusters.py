"""A cluster of several hosts with real containers, made with the tests' helpers. Needs root."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import logs
from tests.support.hosts import HostCluster, hosts
from tests.support.nodes import joined
from tests.support.programs import ROOT


@contextmanager
def two_hosts(directory: Path, images: Path) -> Iterator[tuple[HostCluster, HostCluster]]:
    """A master and a node."""
    with cluster_of(directory, images, masters=1, nodes=1) as (master, node):
        yield master, node


@contextmanager
def cluster_of(
    directory: Path,
    images: Path,
    *,
    masters: int,
    nodes: int,
    flags: tuple[str, ...] = (),
    ipv6: bool = False,
    host_paths: bool = False,
) -> Iterator[list[HostCluster]]:
    """The masters and then the nodes, each with its own network and hostname, and the images of this archive.
    flags: those of the first master. ipv6: whether the hosts have IPv6 addresses too.
    host_paths: whether each host provides a /var/lib/kubelet of its own."""
    with hosts(masters + nodes, ipv6=ipv6) as [(namespace, address), *others], ExitStack() as stack:
        first = HostCluster(directory / "node-1", address, 6443, "cri", flags, namespace=namespace, hostname="node-1")
        first.mounts = stack.enter_context(own_mounts(first.data_dir)) if host_paths else ""
        stack.callback(first.down, "--purge")
        done = first.up()
        assert done.code == 0, done.err + logs(first)
        started = [first]
        for number, (namespace, address) in enumerate(others, 2):
            name = f"node-{number}"
            mounts = stack.enter_context(own_mounts(directory / name)) if host_paths else ""
            host = joined(first, directory / name, name, address, namespace, master=number <= masters, mounts=mounts)
            started.append(stack.enter_context(host))
        for each in started:
            import_images(f"unix://{each.socket}", images)
        yield started


@contextmanager
def own_mounts(data_dir: Path) -> Iterator[str]:
    """The file of a mount namespace with its own /run, /var/lib and /etc, in which this is the default cluster."""
    script = 'mkdir -p /etc/knarr && echo "data-dir: $0" >/etc/knarr/config.yaml && echo ready && cat'
    isolate = ["unshare", "--mount", "--net", "sh", str(ROOT / "tests/manual/csi/isolate.sh"), "shared"]
    command = [*isolate, "sh", "-c", script, str(data_dir)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:  # it ends with its input
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        yield f"/proc/{holder.pid}/ns/mnt"
