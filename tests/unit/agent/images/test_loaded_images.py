"""Goal: a node follows the list of loaded images whatever fails, serves them to others, and reports its transfers.
Method: the real loop with a store, peers and a list in memory."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock
from urllib.parse import urlsplit

import pytest
from knarr.agent import AgentError, node_config
from knarr.agent.images import peers, sync, sync_status
from knarr.agent.images.image_list import Entry, load_times
from knarr.agent.images.peers import node_server_url
from knarr.agent.images.sync import LoadedImages, loaded_image_ids
from knarr.agent.images.sync_status import ANNOTATION, Transfer, TransferReporter, transfers_of
from knarr.agent.runtime import RuntimeCallError
from knarr.client import ApiError, Connection, NotFound

from tests.support.polling import until

WEB, DB = Entry("r.io/web:1", "sha256:w"), Entry("r.io/db:1", "sha256:d")


class Node:
    """`stored` has the digest of each local image, and `offered` that of the images of each peer."""

    def __init__(self, directory, monkeypatch):
        self.config = node_config(str(directory), "n", "")
        (directory / "agent").mkdir()
        self.stored, self.offered, self.reports, self.fetched = {}, {}, [], []
        self.store = AsyncMock(export=self._export)
        self.store.present.side_effect = lambda: dict(self.stored)
        self.store.image_id.side_effect = lambda name: f"id-{self.stored[name]}"
        self.store.remove.side_effect = self.stored.pop
        self.store.tag.side_effect = lambda name, new: self.stored.update({new: self.stored[name]})
        self.store.load.side_effect = lambda path: self.stored.update([path.read_text().split()])
        sources = AsyncMock(side_effect=lambda _entries: list(self.offered))
        report = AsyncMock(side_effect=lambda images: self.reports.append(list(images)))
        self.images = LoadedImages(AsyncMock(), "n", self.store, directory / "agent", sources, self._fetch, report)
        monkeypatch.setattr(peers, "verify", lambda path, *_: path.read_text().split()[0])
        monkeypatch.setattr(sync, "write_atomic", Mock(side_effect=lambda path, data: path.write_bytes(data)))
        monkeypatch.setattr(sync, "Informer", lambda *_, **__: AsyncMock())

    async def _export(self, name):
        yield name.encode()

    async def _fetch(self, peer, digest):
        self.fetched.append(peer)
        entry = self.offered[peer]
        if isinstance(entry, Exception):
            raise entry
        if entry.digest != digest:
            raise NotFound(404, "NotFound", "not here")
        yield f"{entry.name} {digest}".encode()

    def list(self, *entries, **fields):
        data = {entry.key: entry.text() for entry in entries}
        self.images._on_list_change("MODIFIED", {"data": data} | fields, None)

    async def follow(self, *entries, **fields):
        self.list(*entries, **fields)
        return await self.images._reconcile()

    def errors(self):
        annotations = {ANNOTATION: self.images._transfers._annotation_value() or "{}"}
        return {name: each.error for name, each in transfers_of({"metadata": {"annotations": annotations}}).items()}


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Node(tmp_path, monkeypatch)


async def test_a_node_without_images_leaves_its_runtime_alone(node):
    assert await node.follow() and not node.images.has_any()
    await node.images.close()
    assert [call[0] for call in node.store.mock_calls] == ["close"]


async def test_an_image_comes_from_the_first_peer_that_has_it_and_goes_with_its_entry(node):
    node.offered = {"lacks": DB, "fails": ApiError(500, "", "broken"), "has": WEB, "unasked": WEB}
    assert await node.follow(WEB, metadata={"resourceVersion": "7"})
    assert node.fetched == ["lacks", "fails", "has"] and node.reports == [[], [WEB.name]]
    assert loaded_image_ids(node.config) == {"id-sha256:w"} and node.images.has_any() and node.images.revision == 7
    assert await node.follow(WEB) and sync.write_atomic.call_count == 1
    node.store.remove_unnamed.return_value = False
    assert await node.follow() and node.stored == {} and loaded_image_ids(node.config) == set()
    node.store.remove_unnamed.assert_awaited_with("id-sha256:w")


async def test_a_failure_is_reported_until_the_image_is_here_or_unlisted(node):
    assert not await node.follow(WEB, DB)
    assert node.errors() == dict.fromkeys((WEB.name, DB.name), "no other node has the image")
    node.offered = {"peer": WEB}
    assert not await node.follow(WEB, DB) and list(node.errors()) == [DB.name]
    node.store.present.side_effect = AgentError("the runtime is down")
    assert not await node.follow(WEB, DB._replace(name="r.io/else:1", nodes=("other",)))
    assert node.errors() == {WEB.name: "the runtime is down"}


async def test_an_image_for_other_nodes_is_kept_but_not_fetched(node):
    node.stored[WEB.name] = WEB.digest
    node.offered = {"peer": DB}
    assert await node.follow(*(each._replace(nodes=("other",)) for each in (WEB, DB)))
    assert node.reports == [[WEB.name]] and not node.fetched


@pytest.mark.parametrize(("digest", "is_fetched"), [("id-docker", False), ("sha256:other", True)])
async def test_an_image_is_current_if_either_of_its_digests_is_listed(node, digest, is_fetched):
    node.stored[WEB.name] = "docker"
    assert await node.follow(WEB._replace(digest=digest)) is not is_fetched


async def test_an_image_that_docker_knows_by_another_digest_is_not_fetched_again(node):
    node.offered = {"peer": WEB}
    node.store.load.side_effect = lambda _path: node.stored.update({WEB.name: "docker"})
    assert await node.follow(WEB) and await node.follow(WEB) and node.fetched == ["peer"]


async def test_a_second_name_of_a_local_image_is_only_tagged(node):
    node.stored[WEB.name] = WEB.digest
    node.list(WEB, WEB._replace(name="r.io/web:2"))
    assert await node.images._reconcile() and node.stored["r.io/web:2"] == WEB.digest
    assert await node.follow(WEB)
    node.store.remove_unnamed.assert_not_called()


async def test_an_image_stays_if_its_entry_is_damaged_or_the_runtime_refuses(node, caplog):
    node.stored |= {WEB.name: WEB.digest, DB.name: DB.digest}
    await node.follow(WEB, DB)
    assert not await node.follow(data={WEB.key: "{", DB.key: DB.text()}) and WEB.name in node.stored
    del node.stored[DB.name]
    node.store.remove.side_effect = node.store.remove_unnamed.side_effect = AgentError("in use")
    assert not await node.follow() and loaded_image_ids(node.config) == {"id-sha256:w"}
    node.store.remove.assert_awaited_once_with(WEB.name)
    assert "could not remove an image" in caplog.text


async def test_the_newest_images_are_reported_first(node):
    node.stored |= {WEB.name: WEB.digest, DB.name: DB.digest}
    for newest, oldest in ((WEB, DB), (DB, WEB)):
        times = {f"loaded.knarr.dev/{newest.key}": "2", f"loaded.knarr.dev/{oldest.key}": "1"}
        await node.follow(WEB, DB, metadata={"annotations": times})
        assert node.reports[-1] == [newest.name, oldest.name]
    annotations = {"loaded.knarr.dev/a": "1.5", "loaded.knarr.dev/b": "soon", "other": "2"}
    assert load_times({"metadata": {"annotations": annotations}}) == {"a": 1.5}


async def test_the_loop_retries_and_frees_space_without_a_change_of_the_list(node, monkeypatch):
    for name in ("RETRY_FIRST", "RETRY_LAST", "CHECK_SECONDS"):
        monkeypatch.setattr(sync, name, 0.001)
    node.images._transfers.run = AsyncMock()
    node.store.remove_unnamed.return_value = False
    node.list(WEB)
    running = asyncio.create_task(node.images.run())
    try:
        await until(lambda: len(node.reports) > 1, step=0.001)
        node.offered = {"peer": WEB}
        await until(lambda: loaded_image_ids(node.config), step=0.001)
        node.list()
        await until(lambda: node.store.remove_unnamed.await_count > 1, step=0.001)
        node.store.remove_unnamed.return_value = True
        await until(lambda: not node.images.has_any(), step=0.001)
        assert node.images._transfers.run.await_count == 1
    finally:
        running.cancel()
        await asyncio.wait([running])


async def test_only_listed_images_are_served_and_to_a_few_nodes_at_a_time(node):
    node.stored |= {WEB.name: WEB.digest, "r.io/private:1": "sha256:p"}
    node.list(WEB, DB)
    for digest in (DB.digest, "sha256:p"):
        with pytest.raises(LookupError, match="does not have the image"):
            await node.images.export(digest)
    streams = [await node.images.export(WEB.digest) for _ in range(peers.EXPORTS_MAX)]
    assert {await anext(each) for each in streams} == {WEB.name.encode()}
    with pytest.raises(ValueError, match="too many nodes"):
        await node.images.export(WEB.digest)
    for each in streams:
        await each.aclose()
    assert [piece async for piece in await node.images.export(WEB.digest)] == [WEB.name.encode()]
    node.store.present.side_effect = AgentError("down")
    with pytest.raises(RuntimeCallError, match="down"):
        await node.images.export(WEB.digest)


def node_object(name, address, port=10250, *, has=WEB, is_ready=True, is_master=False):
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        "conditions": [{"type": "Ready", "status": str(is_ready)}],
        "images": [{"names": [has.name, has.reference]}],
    }
    labels = {"node-role.kubernetes.io/control-plane": ""} if is_master else {}
    return {"metadata": {"name": name, "labels": labels}, "status": status}


async def asked_addresses(nodes, monkeypatch, names=(WEB,)):
    monkeypatch.setattr(sync, "store_of", Mock())
    reader = Mock(list=AsyncMock(return_value={"items": nodes}))
    images = sync.create_loaded_images(node_config("/none", "n", ""), Mock(), reader, AsyncMock())
    return [urlsplit(url).hostname for url in await images._peers(names)]


async def test_only_nodes_that_report_an_image_are_asked_for_it(monkeypatch):
    """If each of 200 nodes asked all others, they would open 40,000 connections."""
    lacking = [node_object(f"x{number}", f"10.0.1.{number}", has=DB) for number in range(200)]
    master = node_object("master", "10.0.0.1", has=DB, is_master=True)
    down = node_object("down", "10.0.0.2", is_ready=False)
    holder = node_object("holder", "10.0.0.3")
    assert await asked_addresses([*lacking, master, down, holder], monkeypatch) == ["10.0.0.3", "10.0.0.2"]
    # A master has just loaded it, and has not reported that yet.
    assert await asked_addresses([*lacking, down, master], monkeypatch) == ["10.0.0.1", "10.0.0.2"]
    alias = WEB._replace(name="r.io/web:2")
    assert await asked_addresses([*lacking, holder], monkeypatch, (alias, WEB)) == ["10.0.0.3"]


async def test_a_download_in_small_pieces_is_written_in_few_calls(tmp_path, monkeypatch):
    pieces = [bytes([number]) * 16_000 for number in range(200)]

    async def fetch(_peer, _digest):
        for piece in pieces:
            yield piece

    monkeypatch.setattr(asyncio, "to_thread", Mock(wraps=asyncio.to_thread))
    await peers.download(fetch, "peer", WEB, tmp_path / "archive")
    assert (tmp_path / "archive").read_bytes() == b"".join(pieces) and asyncio.to_thread.call_count < 10


async def test_images_are_fetched_directly_from_the_servers_of_other_nodes(monkeypatch):
    async def stream(path, params, accept):
        yield path.encode()

    client = MagicMock()
    client.return_value.__aenter__.return_value.stream = stream
    own = Connection(("https://master",), server_name="kubernetes", proxy="http://proxy")
    monkeypatch.setattr(peers, "HttpClient", client)
    monkeypatch.setattr(peers, "load_kubeconfig", lambda _path: own)
    monkeypatch.setattr(sync, "store_of", Mock())
    nodes = [node_object("n", "10.0.0.1"), node_object("a", "fd00::2"), node_object("b", "10.0.0.3", 0)]
    reader = Mock(list=AsyncMock(return_value={"items": nodes}))
    images = sync.create_loaded_images(node_config("/none", "n", ""), Mock(), reader, AsyncMock())
    assert await images._peers([WEB]) == ["https://[fd00::2]:10250"] and node_server_url(node_object("c", "")) == ""
    assert [piece async for piece in images._fetch("https://peer", "d")] == [b"/images/d"]
    client.assert_called_once_with(Connection(("https://peer",)))


async def test_transfers_are_published_only_when_they_change(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: now)
    monkeypatch.setattr(sync_status, "time", clock)
    monkeypatch.setattr(sync_status, "until_tick", lambda _seconds: 0)
    now, client = 100.0, AsyncMock()
    reporter = TransferReporter(client, "n")

    async def published():
        client.patch.reset_mock()
        for _ in range(10):
            await asyncio.sleep(0)
        texts = [call.args[2]["metadata"]["annotations"][ANNOTATION] for call in client.patch.await_args_list]
        return [text and {name: Transfer(**each) for name, each in json.loads(text).items()} for text in texts]

    running = asyncio.create_task(reporter.run())
    assert await published() == [None]
    reporter.failed("web", "x" * 1000)
    with reporter.attempt("web") as set_step:
        set_step("unpacking")
        now += 12
        assert await published() == [{"web": Transfer("unpacking", 12, "x" * 500)}]
    client.patch.side_effect = [ApiError(500, "", "no master"), None]
    assert await published() == [{"web": Transfer(error="x" * 500)}] * 2
    running.cancel()


@pytest.mark.parametrize("text", ["{", "[]", '{"web": {}}', '{"web": 1}'])
def test_a_damaged_report_of_transfers_is_ignored(text):
    assert transfers_of({"metadata": {"annotations": {ANNOTATION: text}}}) == {}
