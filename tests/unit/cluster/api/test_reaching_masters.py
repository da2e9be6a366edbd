"""Goal: a host finds a master that serves, and remembers the masters and their group. Method: fake servers, probes and
forwarder; the loops run in virtual time against an API in memory."""

import asyncio
import json
import socket
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from knarr import _core
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import ENDPOINT_SLICES
from knarr.cluster.api import admin_client, group_record, masters, peers
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.api.peers import Peer
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal

from tests.support.jumping_clock import on_jumping_clock
from tests.support.memory_api import MemoryApi, api_error

ADDRESSES = [f"192.0.2.{number}:6443" for number in (1, 2, 3)]


@pytest.fixture
def master(tmp_path):
    config = Config(str(tmp_path), "m1", "192.0.2.1")
    config.paths.pki.mkdir()
    for name in ("ca.crt", "admin.crt", "admin.key", "agent.crt", "agent.key"):
        (config.paths.pki / name).write_text(name)
    return config


@pytest.fixture
def node(master):
    return replace(master, role="node", join=ADDRESSES[0])


@pytest.fixture
def network(monkeypatch):
    """Only the last master responds."""

    class Server(MemoryApi):
        def __init__(self, connection, wire):
            self.connection = connection

        async def request(self, method, path, body=None):
            address = self.connection.servers[0].removeprefix("https://")
            state.attempts.append((ADDRESSES.index(address) + 1, self.connection.key.decode(), self.timeout_seconds))
            if address != ADDRESSES[-1]:
                raise ConnectionFailed(f"https://{address}: refused")
            if state.error:
                raise state.error
            return body

    state = SimpleNamespace(attempts=[], error=None)
    monkeypatch.setattr(admin_client, "HttpClient", Server)
    monkeypatch.setattr(admin_client, "stretch", float)
    return state


def test_a_node_tries_each_master_and_waits_longest_for_the_last(node, network):
    masters.save_addresses(node, ADDRESSES)
    assert admin_client.call(node, "POST", "/", {"a": 1}) == {"a": 1}
    assert network.attempts == [(1, "agent.key", 5), (2, "agent.key", 5), (3, "agent.key", 60)]
    masters.save_addresses(node, ADDRESSES[:2], is_complete=True)
    with pytest.raises(Refusal, match=r"^https://192.0.2.1:6443 does not respond: refused$"):
        admin_client.call(node, "GET", "/")


def test_a_master_asks_its_own_server_unless_it_is_told_otherwise(master, network):
    with pytest.raises(Refusal, match="knows no other master"):
        admin_client.call(master, "GET", "/", others=True)
    masters.save_addresses(master, ADDRESSES)
    with pytest.raises(Refusal, match="does not respond"):
        admin_client.get_members(master)
    assert admin_client.call(master, "GET", "/", others=True, seconds=7) == {}
    assert admin_client.call_at(master, ADDRESSES[2], "GET", "/") == {}
    assert network.attempts == [(1, "admin.key", 60), (2, "admin.key", 7), (3, "admin.key", 7), (3, "admin.key", 5)]
    assert admin_client.admin_connection(master).files[1].endswith("admin.key")


@pytest.mark.parametrize(("code", "said"), [(401, "rejects this host's certificate"), (500, "members: refused")])
def test_an_error_response_becomes_a_refusal(master, node, network, code, said):
    network.error = api_error(code)
    with pytest.raises(Refusal, match=said):
        admin_client.get_members(replace(master, node_ip="192.0.2.3"))
    with pytest.raises(Refusal, match="not a master"):
        admin_client.get_members(node)


def test_the_list_of_masters_is_written_only_if_it_is_new(node):
    assert masters.save_addresses(node, ADDRESSES[:1]) == json.loads(node.paths.masters.read_text()) == ADDRESSES[:1]
    node.paths.masters.write_text(text := f' [1, "{ADDRESSES[1]}"]')
    assert masters.save_addresses(node, ADDRESSES[1:2]) == ADDRESSES[1:2] and node.paths.masters.read_text() == text
    assert masters.api_address("[::1]:6444") == "[::1]:6443" and masters.raft_address("[::1]:6443") == "[::1]:6444"


def test_the_forwarder_knows_the_masters_and_the_latest_group_before_it_serves(master, monkeypatch):
    monkeypatch.setattr(_core, "Forwarder", lambda *_: Mock())
    known, serve = [call.set_masters(ADDRESSES[:1]), call.set_serving([])], call.serve("127.0.0.1", 6445)
    assert masters.start_forwarder(master, "agent").mock_calls == [*known, serve]
    group_record.write(master, GroupRecord(Group("old"), superseded_by=Group("new", 1, 5)))
    assert masters.start_forwarder(master, "agent").mock_calls == [*known, call.set_group("new", 1, 5), serve]


@pytest.mark.parametrize(
    ("role", "saved", "seen", "recorded"),
    [
        ("node", None, [None, ("a", 0, 0), ("a", 0, 0), ("b", 1, 5)], "b"),
        ("node", None, [("b", 1, 5), None, ("a", 0, 0)], "b"),
        ("node", Group("c", 2, 9), [("a", 0, 0), ("b", 1, 5)], "c"),
        ("master", None, [("a", 0, 0), ("b", 1, 5)], None),
    ],
)
@on_jumping_clock
async def test_a_node_records_the_latest_group(node, role, saved, seen, recorded):
    if saved:
        group_record.write(node, GroupRecord(saved))
    groups = iter(seen)
    began = asyncio.get_running_loop().time()
    await masters.record_group_until_changed(replace(node, role=role), SimpleNamespace(group=groups.__next__))
    record = group_record.read(node)
    assert (record and record.group.id) == recorded and not list(groups) and asyncio.get_running_loop().time() > began


@on_jumping_clock
async def test_the_masters_follow_their_endpoint_slice(node, monkeypatch):
    async def publish(ready, members=""):
        endpoints = [{"addresses": [f"192.0.2.{each}"], "conditions": {"ready": each in ready}} for each in "123"]
        metadata = {"annotations": {masters.MEMBERS_ANNOTATION: members}}
        api.put(
            ENDPOINT_SLICES, "kubernetes", "default", metadata=metadata, endpoints=endpoints, ports=[{"port": 6443}]
        )
        await asyncio.sleep(1)

    def disk_full(*_):
        raise OSError("full")

    api = MemoryApi()
    changes = []
    task = asyncio.create_task(masters.watch_masters(node, api, lambda *lists: changes.append(lists)))
    await publish("2")
    await publish("")
    await publish("3", "192.0.2.2:6443 192.0.2.3:7443")
    monkeypatch.setattr(masters, "write_private", disk_full)
    await publish("1")
    api.remove(ENDPOINT_SLICES, "kubernetes", "default")
    await asyncio.sleep(1)
    first, second, _ = ADDRESSES
    moved = "192.0.2.3:7443"
    assert changes == [([second, first], [second]), ([moved, second], [moved]), ([first], [first])]
    assert not task.done() and masters.ready_addresses({"endpoints": [{"addresses": [first]}]}) == []


def test_a_probe_reports_the_masters_that_respond(master, monkeypatch):
    def ask_masters(ca, targets, _seconds):
        asked.append((ca, targets))
        return [(True, (("g", 1, 5), 7)), None, (False, None)]

    def resolve(name):
        if name == "unknown":
            raise OSError
        return "192.0.2.9"

    asked = []
    monkeypatch.setattr(_core, "ask_masters", ask_masters)
    monkeypatch.setattr(socket, "gethostbyname", resolve)
    addresses = ["m9:1", "unknown:1", "", "[0::1]:2", "192.0.2.3:3"]
    assert peers.probe(master, addresses) == [
        Peer("m9:1", True, Group("g", 1, 5), 7),
        Peer("192.0.2.3:3", False, None, 0),
    ]
    assert peers.probe(master, addresses, b"other") and not peers.probe(master, ["unknown:1"])
    assert asked == [(ca, ["192.0.2.9:1", "[::1]:2", "192.0.2.3:3"]) for ca in (b"ca.crt", b"other")]
    (master.paths.pki / "ca.crt").unlink()
    assert not peers.probe(master, addresses)


def test_the_peers_of_a_master_and_its_successor(master):
    masters.save_addresses(master, ADDRESSES)
    record = GroupRecord(Group("own", 1, 5))
    group_record.write(master, record)
    assert peers.peer_addresses(master) == ADDRESSES[1:]
    group_record.write(master, replace(record, masters={"m1": "a:1", "m2": "b:1"}))
    assert peers.peer_addresses(master) == ["b:1"]
    groups = [None, Group("old"), record.group, Group("newest", 3, 9), Group("newer", 2, 7)]
    responding = [Peer("a:1", True, group, 1) for group in groups]
    assert peers.find_successor_peer(record, responding).group.id == "newest"
    assert peers.find_successor_peer(record, responding[:3]) is None
