"""Goal: `knarr image` waits as long as nodes make progress, and otherwise says what is wrong. Method: Node objects as
an agent writes them, with a clock that advances by a minute for each list."""

import functools
import json
from collections.abc import Iterable
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images.sync import Entry
from knarr.agent.images.sync_status import ANNOTATION, Transfer
from knarr.client import Connection
from knarr.client.errors import ConnectionFailed
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.images import builder_copies, builders, loading
from knarr.kits.deadline import Deadline

WEB = Entry("r.io/web:1", "sha256:1")


def node(transfer: Transfer | None = None, names: Iterable[str] = ()) -> dict[str, Any]:
    annotations = {ANNOTATION: json.dumps({WEB.name: transfer._asdict()})} if transfer else {}
    status = {"conditions": [{"type": "Ready", "status": "True"}], "images": [{"names": list(names)}]}
    return {"metadata": {"name": "n1", "annotations": annotations}, "status": status}


async def wait(states: list[dict[str, Any]], monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Returns what was printed."""
    monkeypatch.setattr(loading, "POLL_SECONDS", 0.0)
    monkeypatch.setattr(loading, "Deadline", functools.partial(Deadline, clock=lambda: -60.0 * len(states)))

    async def list_nodes() -> list[Any]:
        return [states.pop(0)]

    printed: list[str] = []
    await loading.wait_for_nodes(WEB, list_nodes, printed.append)
    return printed


async def test_a_slow_node_is_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    states = [node(Transfer("unpacking", 60 * minute)) for minute in range(30)]
    states.append(node(names=(WEB.name, WEB.reference)))
    assert await wait(states, monkeypatch) == ["r.io/web:1: waiting for n1 (unpacking)"]


async def test_a_large_cluster_is_listed_less_often_and_not_named_in_full(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = [node() | {"metadata": {"name": f"n{number}"}} for number in range(200)]
    monkeypatch.setattr(loading.asyncio, "sleep", sleep := AsyncMock())
    printed: list[str] = []
    await loading.wait_for_nodes(WEB, AsyncMock(side_effect=[nodes, []]), printed.append)
    assert printed == ["r.io/web:1: waiting for n0, n1, n2, n3, n4 and 195 more"]
    sleep.assert_awaited_once_with(2.0)


async def test_retries_that_keep_failing_end_the_wait_with_their_error(monkeypatch: pytest.MonkeyPatch) -> None:
    states = [node(Transfer("unpacking", minute % 2, "the disk is full")) for minute in range(30)]
    with pytest.raises(Refusal, match=r"r\.io/web:1 did not reach n1 \(the disk is full\)"):
        await wait(states, monkeypatch)


async def test_another_tag_of_the_image_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refusal, match="it reports no progress"):
        await wait([node(names=("r.io/web:2", WEB.reference))] * 30, monkeypatch)


def test_a_running_docker_without_its_client_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "Dockerfile").touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    monkeypatch.setattr(builders, "require_image_store", lambda _config: None)
    monkeypatch.setattr(builders, "_docker_responds", lambda _where: True)
    with pytest.raises(Refusal, match="the command `docker` is not installed") as caught:
        builders.build(Mock(), builders.Recipe(str(tmp_path)), "web:1", (), print)
    assert "docker-cli" in caught.value.hint


async def test_unknown_nodes_and_names_that_no_node_can_report_are_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    store, spread = AsyncMock(), AsyncMock()
    store.load.return_value = dict.fromkeys((WEB.name, "r.io/Web:1", f"r.io/web@sha256:{'0' * 64}"), WEB.digest)
    monkeypatch.setattr(loading, "admin_client", lambda _config: nullcontext())
    monkeypatch.setattr(loading, "fetch_nodes", AsyncMock(return_value=[node()]))
    monkeypatch.setattr(loading, "node_config", Mock())
    monkeypatch.setattr(loading, "store_of", lambda _config: store)
    monkeypatch.setattr(loading.image_users, "warnings", AsyncMock(return_value=[]))
    monkeypatch.setattr(loading, "distribute", spread)
    with pytest.raises(Refusal, match="there is no node n2"):
        await loading._load(Mock(), Path(), 0, ["n2"], print)
    store.load.assert_not_called()
    with pytest.raises(Refusal, match=r"Web:1, r\.io/web@sha256:0+ was loaded on this node only"):
        await loading._load(Mock(), Path(), 0, [], print)
    assert spread.call_args.args[1] == [WEB]


def test_the_builder_keeps_its_last_builds_and_what_is_the_users(tmp_path, monkeypatch):
    tags = {"r.io/mine:1": "mine"}  # The builder's images.

    def run(_builder, verb, *arguments):
        if verb == "rmi":
            return tags.pop(arguments[0])
        return "".join(f"{image_id}   {name}\n" for name, image_id in tags.items())

    config, built = Config(str(tmp_path), "n1", "127.0.0.1"), ["r.io/gone:1", *(f"r.io/web:{n}" for n in range(6))]
    monkeypatch.setattr(builder_copies, "_run", run)
    monkeypatch.setattr(builder_copies, "list_images", lambda _: [Mock(entry=Entry(name, "")) for name in built[1:]])
    for name in built:
        tags[name] = f"id-{name}"
        builder_copies.record(config, ("buildah",), name, pytest.fail)
    tags["r.io/keep:1"], tags["r.io/web:1"] = tags["r.io/web:0"], "rebuilt-by-the-user"
    builder_copies.remove_old(config, pytest.fail)
    assert sorted(tags) == ["r.io/keep:1", "r.io/mine:1", "r.io/web:1", *built[-3:]]
    assert len(json.loads(config.paths.built_images.read_text())) == 3


@pytest.fixture
def master(tmp_path):
    config = Config(str(tmp_path), "n1", "127.0.0.1")
    config.paths.admin_kubeconfig.touch()
    return config


async def test_a_load_outlasts_a_master_that_is_slow_to_connect(master, monkeypatch):
    loaded = {"items": [node(names=(WEB.name, WEB.reference))]}
    client = AsyncMock()
    client.__aenter__.return_value = client
    client.list.side_effect = [ConnectionFailed("no connection within 5 s"), loaded]
    client.get.return_value = {}
    monkeypatch.setattr(loading, "HttpClient", lambda _: client)
    monkeypatch.setattr(loading, "load_kubeconfig", Mock())
    printed = []
    await loading.distribute(master, [WEB], printed.append)
    assert printed == ["r.io/web:1 is on all nodes"]


async def test_a_master_that_does_not_respond_has_not_refused(master, monkeypatch):
    monkeypatch.setattr(loading, "load_kubeconfig", lambda _: Connection(("http://127.0.0.1:1",)))
    with pytest.raises(Refusal, match="the cluster does not respond: no connection"):
        async with loading.admin_client(master):
            raise ConnectionFailed("no connection")
