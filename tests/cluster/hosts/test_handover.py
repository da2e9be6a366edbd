"""Goal: a master that is stopped first gives up its leadership, and serves until its nodes have left. Method: two
masters, and so many Nodes that moves are paced. An administrator's holds stand for nodes that are slow to leave."""

import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path

import pytest
from knarr import _core
from knarr.cluster.api import admin_client
from knarr.cluster.config import load

from tests.cluster.hosts.test_masters import Group, run_group, voters
from tests.support.clusters import Cluster, eventually
from tests.support.polling import DEADLINE_SECONDS

PACED_NODES = 101
HOLDS = 5


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    yield from run_group(tmp_path)


def open_hold(master: Cluster) -> HTTPResponse:
    pki = master.data_dir / "pki"
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    connection = HTTPSConnection(master.address, master.port, timeout=DEADLINE_SECONDS, context=context)
    connection.request("GET", "/knarr/v1/standby?role=primary", headers={"Connection": "close"})
    return connection.getresponse()


def test_a_stopping_master_serves_as_a_follower_while_its_nodes_move(group: Group) -> None:
    first, second = group.of("m1"), group.of("m2")
    for number in range(PACED_NODES):
        assert first.http("POST", "/api/v1/nodes", {"metadata": {"name": f"absent-{number}"}})[0] == 201
    assert group.join("m2", "--master", token="master_token").code == 0
    eventually(lambda: voters(first) == {"m1", "m2"})
    pki, addresses = first.data_dir / "pki", tuple(f"{each.address}:{each.port}" for each in (first, second))
    credentials = pki / "admin.crt", pki / "admin.key"
    forwarder = _core.Forwarder((pki / "ca.crt").read_bytes(), addresses[0], credentials=credentials)
    forwarder.set_masters(addresses)
    forwarder.serve("127.0.0.1", 0)
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        holds = [stack.enter_context(closing(open_hold(first))) for _ in range(HOLDS)]
        assert any(b" spread=0" not in line for line in holds[0])
        eventually(lambda: forwarder.masters() == addresses)

        down = pool.submit(first.down)
        assert any(line.startswith(b"leaving ") for line in holds[0])
        holds.pop().close()  # The master waits as long as nodes keep leaving.
        assert not first.http("GET", "/knarr/v1/members")[1]["standing"]["leads"]
        holds.pop().close()
        assert admin_client.probe(load(str(first.data_dir)), "/readyz")[1] == admin_client.STOPPING
        holds.pop().close()
        assert first.http("DELETE", "/api/v1/nodes/absent-0")[0] == 200
        eventually(lambda: forwarder.masters()[0] == addresses[1])
    assert down.result().code == 0
