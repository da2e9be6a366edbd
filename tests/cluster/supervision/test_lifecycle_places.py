"""Goal: leftovers of deleted clusters do not block a new node. A second node in a network namespace is refused
before anything is created, whether the first one is running, was killed or has lost its data, and the hint helps. A
node can be stopped even if its namespace is gone. Method: clusters with real containers in separate network
namespaces, and commands in the current one."""

import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.kits.system.process import Process

from tests.cluster.supervision.test_lifecycle_hosts import ROLES, start
from tests.cluster.supervision.test_lifecycle_refusals import refused
from tests.support.clusters import KNARR, Cluster, Done, eventually, logs, run
from tests.support.hosts import HostCluster, Traces, hosts, processes_of
from tests.support.polling import DEADLINE_SECONDS

HAS, LEFT = "the node of the cluster in", "pods of the deleted cluster in"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[HostCluster]:
    """A cluster's place, without the cluster."""
    assert os.geteuid() == 0, "tests with real containers need root"
    with hosts(1) as [(name, address)]:
        made = HostCluster(tmp_path / "data", address, 6443, "cri", node="node-1", namespace=name)
        try:
            yield made
        finally:
            if made.data_dir.exists():
                Cluster.down(made, "--purge")


def second(made: HostCluster, *flags: str) -> Done:
    """Another cluster starts in the same place. It is refused and leaves nothing behind."""
    directory = made.data_dir.with_name("second")
    place = ("--data-dir", directory, "--node-ip", made.address, "--port", "7443")
    done = run(*made.prefix, KNARR, "up", "--detach", *place, *flags)
    assert done.code == 0 or not directory.exists()
    return done


def kill(made: HostCluster, *roles: str) -> None:
    for role in roles:
        process = Process.of(made.pid(role))
        assert process is not None
        process.signal(signal.SIGKILL)
        assert process.wait(DEADLINE_SECONDS)


def kill_shims(made: HostCluster) -> None:
    for each in processes_of(Path(made.socket)):
        os.kill(int(each.split()[0]), signal.SIGKILL)
    eventually(lambda: not processes_of(Path(made.socket)))


def test_a_second_node_is_refused_and_what_nobody_has_is_taken_over(host: HostCluster, images: Path) -> None:
    def ip(*arguments: str) -> None:
        done = run(*host.prefix, "ip", *arguments)
        assert done.code == 0, done.err

    # leftovers of a cluster whose pods ended with its data: a bridge with an address of another range would make every
    # pod fail
    ip("link", "add", "knarr0", "type", "bridge")
    ip("address", "add", "10.99.0.1/24", "dev", "knarr0")
    ip("link", "add", "knarr-dns", "type", "bridge")
    ip("link", "set", "knarr-dns", "alias", f"0123456789 {host.data_dir.with_name('gone')}")
    start(host, images)
    text = run(*host.prefix, "ip", "link", "show", "dev", "knarr-dns").out
    assert text.rstrip().endswith(f" {host.data_dir}")
    assert "10.99.0.1" not in run(*host.prefix, "ip", "address", "show", "dev", "knarr0").out

    for flags in ((), ("--cri", f"unix://{host.socket}")):
        refused(second(host, *flags), f"{HAS} {host.data_dir} uses ", f"`knarr down --data-dir {host.data_dir}`")
    done = second(host, "--runtime", "hollow", "--node-ip", "127.0.0.1")
    assert done.code == 0, done.err
    assert run(*host.prefix, KNARR, "down", "--purge", "--data-dir", host.data_dir.with_name("second")).code == 0

    kill(host, *ROLES)
    refused(second(host), f"{HAS} {host.data_dir} uses ")
    # otherwise, the same cluster would have pods in two places
    elsewhere = run(KNARR, "up", "--detach", "--data-dir", host.data_dir)
    refused(elsewhere, f"is in another network namespace, /run/netns/{host.namespace}", "nsenter --net=/run/netns/")
    done = host.up()
    assert done.code == 0, done.err + logs(host)
    assert Cluster.down(host).code == 0
    done = second(host)
    assert done.code == 0, done.err
    # and the other way round: stopping the first one does not stop the second
    refused(host.up(), f"{HAS} {host.data_dir.with_name('second')} uses ")
    assert Cluster.down(host, "--purge").code == 0
    assert "knarr-dns" in run(*host.prefix, "ip", "link").out
    assert "table ip knarr" in eventually(lambda: run(*host.prefix, "nft", "list", "tables").out)
    assert run(KNARR, "down", "--purge", "--data-dir", host.data_dir.with_name("second")).code == 0
    assert "knarr" not in run(*host.prefix, "ip", "link").out


@pytest.mark.parametrize("alive", [True, False], ids=["running", "killed"])
def test_a_node_whose_data_was_deleted_can_be_ended(host: HostCluster, images: Path, alive: bool) -> None:
    traces = Traces(host)
    start(host, images)
    traces.note()
    if not alive:
        kill(host, *ROLES)
    records = {name: (host.data_dir / name).read_bytes() for name in ("group.json", "masters.json")}
    shutil.rmtree(host.data_dir, ignore_errors=True)  # mount points stay
    if alive:  # Running roles may write these files again while the directory is being deleted.
        for name, content in records.items():
            (host.data_dir / name).write_bytes(content)
    assert not (host.data_dir / "config.json").exists()
    said = refused(second(host), str(host.data_dir), f"`knarr down --data-dir {host.data_dir}`")
    assert (HAS if alive else LEFT) in said
    done = run(*host.prefix, KNARR, "down", "--data-dir", host.data_dir)
    assert done.code == 0, done.err
    assert traces.left() == []
    done = second(host)
    assert done.code == 0, done.err
    assert run(KNARR, "down", "--purge", "--data-dir", host.data_dir.with_name("second")).code == 0


def test_a_node_ends_whose_network_namespace_is_gone(host: HostCluster, images: Path) -> None:
    traces = Traces(host)
    start(host, images)
    traces.note()
    pods = host.tasks().values()
    kill(host, *ROLES)
    kill_shims(host)
    run("ip", "netns", "delete", host.namespace)
    assert all(map(Process.of, pods))
    done = Cluster.down(host, "--purge")
    assert done.code == 0, done.err
    assert "the node's network namespace was not found; stopping its pods without it" in done.err
    assert not any(map(Process.of, pods))
    run("ip", "netns", "add", host.namespace)
    assert [each for each in traces.left() if not each.startswith("network ")] == []
