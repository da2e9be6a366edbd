"""Goal: a master that is stopped first gives up its leadership, and serves until its nodes have left. Method: two
masters. Connections that renew a Lease stand for nodes."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from knarr import _core
from knarr.cluster.api import admin_client
from knarr.cluster.config import load

from tests.cluster.hosts.test_masters import Group, run_group, voters
from tests.support.clusters import eventually
from tests.support.http2 import Connection

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    yield from run_group(tmp_path)


def test_a_stopping_master_serves_as_a_follower_while_its_nodes_move(group: Group) -> None:
    assert group.join("m2", "--master", token="master_token").code == 0
    first, second = group.of("m1"), group.of("m2")
    eventually(lambda: voters(first) == {"m1", "m2"})
    pki, addresses = first.data_dir / "pki", [f"{each.address}:{each.port}" for each in (first, second)]
    forwarder = _core.Forwarder((pki / "ca.crt").read_bytes(), addresses[0])
    forwarder.set_masters(addresses)
    forwarder.serve("127.0.0.1", 0)
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        nodes = [stack.enter_context(Connection(first.address, first.port, pki)) for _ in range(60)]
        lease = nodes[0].request("POST", LEASES, b'{"metadata":{"name":"node"}}')[1]
        assert {node.request("PUT", f"{LEASES}/node", lease)[0] for node in nodes} == {200}
        eventually(lambda: forwarder.chosen() == addresses[0])

        down = pool.submit(first.down)
        eventually(lambda: all(b"[-]shutdown" in node.request("GET", "/readyz")[1] for node in nodes))
        assert not json.loads(nodes[0].request("GET", "/knarr/v1/members")[1])["standing"]["leads"]
        assert admin_client.probe(load(str(first.data_dir)), "/readyz")[1] == admin_client.STOPPING
        assert nodes[0].request("DELETE", f"{LEASES}/node")[0] == 200
        eventually(lambda: forwarder.chosen() == addresses[1])
    assert down.result().code == 0
