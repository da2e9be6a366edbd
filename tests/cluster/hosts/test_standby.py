"""Goal: when a node's master falls silent, is killed or stops, the node moves to its standby, starts new pods, and gets
a standby again. Method: three masters and a hollow node in network namespaces. Nodes without a host make the cluster so
large that the masters pace the moves."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from knarr.kits.objects import is_ready

from tests.cluster.hosts.test_masters_hosts import join, renewed
from tests.cluster.hosts.test_node_connections import connections, metric
from tests.support.clusters import eventually
from tests.support.hosts import HostCluster, hosts, ip

PACED_NODES = 101
PODS = "/api/v1/namespaces/default/pods"
ROLES = ("supervisor", "server", "controllers", "agent")


def primaries(master: HostCluster) -> int:
    return metric(master, 'knarr_standby_nodes{role="primary"}')


def await_primary(node: HostCluster, masters: list[HostCluster]) -> HostCluster:
    """Wait until each host has a primary and a standby. Returns the master that has the node beside its own agent."""

    def find() -> HostCluster | None:
        counts = [primaries(each) for each in masters]
        standbys = sum(metric(each, 'knarr_standby_nodes{role="standby"}') for each in masters)
        is_complete = (sorted(counts), standbys, len(connections(node.pid("agent"), 6443))) == ([1, 1, 2], 4, 2)
        return masters[counts.index(2)] if is_complete else None

    return eventually(find, step=0.5)


def start(master: HostCluster) -> None:
    done = master.knarr("up", "--detach")
    assert done.code == 0, done.err


@contextmanager
def silenced(master: HostCluster) -> Iterator[None]:
    pids = [master.pid(role) for role in ROLES]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    ip("-n", master.namespace, "route", "add", "blackhole", f"{master.address.rpartition('.')[0]}.0/25")
    try:
        yield
    finally:
        ip("-n", master.namespace, "route", "flush", "type", "blackhole")
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


@contextmanager
def killed(master: HostCluster) -> Iterator[None]:
    for pid in [master.pid(role) for role in ROLES]:
        os.kill(pid, signal.SIGKILL)
    yield
    start(master)


@contextmanager
def stopped(master: HostCluster) -> Iterator[None]:
    assert master.down().code == 0
    yield
    start(master)


def run_a_pod(master: HostCluster, name: str) -> None:
    pod = {"metadata": {"name": name}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "x"}]}}
    # A write that meets the election of a leader may time out, and still take effect.
    eventually(lambda: master.http("POST", PODS, pod)[0] in (201, 409))
    eventually(lambda: is_ready(master.http("GET", f"{PODS}/{name}")[1]))


def test_a_node_moves_to_its_standby_however_its_master_ends(tmp_path: Path) -> None:
    assert os.geteuid() == 0, "network namespaces need root"
    with hosts(4) as places:
        *masters, node = (
            HostCluster(tmp_path / name, address, 6443, "hollow", node=name, namespace=namespace)
            for name, (namespace, address) in zip(("m1", "m2", "m3", "n1"), places, strict=True)
        )
        try:
            assert masters[0].up().code == 0
            for number in range(PACED_NODES):
                assert masters[0].http("POST", "/api/v1/nodes", {"metadata": {"name": f"absent-{number}"}})[0] == 201
            for host in (*masters[1:], node):
                done = join(masters[0], host, *([] if host is node else ["--master"]))
                assert done.code == 0, done.err
            agent = node.pid("agent")
            for ending in (silenced, killed, stopped):
                lost = await_primary(node, masters)
                survivor = next(each for each in masters if each is not lost)
                with ending(lost):
                    run_a_pod(survivor, ending.__name__)
                    if ending is silenced:
                        last = renewed(survivor, "n1")
                        eventually(lambda at=survivor, last=last: renewed(at, "n1") > last, step=0.5)
            await_primary(node, masters)
            assert node.pid("agent") == agent
        finally:
            for host in (node, *masters):
                if host.data_dir.exists():
                    host.down("--purge")
