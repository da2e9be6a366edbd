"""Goal: no registry is asked for a loaded image, and the images that pods wait for come first. Method: the real puller
and the real synchronization, with a store and peers in memory."""

import asyncio
import json
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images import sync_status
from knarr.agent.images.early_pulls import EarlyPulls
from knarr.agent.images.image_list import Entry
from knarr.agent.images.pull import ImageError, ImagePuller
from knarr.agent.runtime import Image
from knarr.client import ApiError, NotFound
from knarr.containerd import full_name

from tests.support.polling import DEADLINE_SECONDS, until
from tests.unit.agent.images.test_loaded_images import DB, Node

DIGEST = "sha256:" + "1" * 64
WEB = Entry("docker.io/library/web:latest", DIGEST)


class PodNode(Node):
    def __init__(self, directory, monkeypatch):
        super().__init__(directory, monkeypatch)
        self.api = self.images._client
        self.api.get.side_effect = NotFound(404, "NotFound", "no list")
        self.runtime = AsyncMock(image=self._image, containers=AsyncMock(return_value=[]))
        self.puller = ImagePuller(self.runtime, loaded=self.images)

    async def _image(self, name):
        return Image(self.stored[full_name(name)]) if full_name(name) in self.stored else None

    async def start(self, image, policy="Always"):
        """Returns the id of the pod's image, or the reason for which it waits."""
        try:
            return (await self.puller.ensure("pod", {"image": image, "imagePullPolicy": policy}, None, (), Mock()))[0]
        except ImageError as error:
            return error.reason


@pytest.fixture
def node(tmp_path, monkeypatch):
    return PodNode(tmp_path, monkeypatch)


@pytest.mark.parametrize("policy", ["Always", "IfNotPresent", "Never"])
@pytest.mark.parametrize(
    "name", ["web", "library/web:latest", "docker.io/web", "index.docker.io/library/web", f"web:7@{DIGEST}"]
)
async def test_a_pod_waits_for_a_loaded_image_however_it_names_it(node, name, policy):
    node.stored[WEB.name] = "sha256:from-the-registry"
    node.list(WEB)
    assert await node.start(name, policy) == "ImageCopyPending"
    node.offered = {"peer": WEB}
    assert await node.follow(WEB)
    assert await node.start(name, policy) == DIGEST
    del node.stored[WEB.name]
    assert await node.start(name, policy) == "ImageCopyPending"
    node.runtime.pull_image.assert_not_called()


async def test_a_node_that_has_not_read_the_list_pulls_nothing(node):
    node.api.get.side_effect = ApiError(503, "", "no master")
    node.stored["r.io/old:1"] = "sha256:old"
    assert await node.start("web") == await node.start("r.io/old:1") == "ImageCopyPending"
    assert await node.start("r.io/old:1", "IfNotPresent") == "sha256:old"
    node.runtime.pull_image.assert_not_called()
    node.list()
    assert await node.start("r.io/old:1") == "sha256:old" and node.runtime.pull_image.await_count == 1


async def test_a_load_that_the_watch_has_not_shown_yet_counts(node):
    node.list()
    node.api.get.side_effect = [{"data": {WEB.key: WEB.text()}}]
    assert await node.start("web") == "ImageCopyPending"


async def test_a_container_restarts_with_its_version_while_the_next_is_copied(node):
    node.stored[WEB.name] = "sha256:earlier"
    node.runtime.containers.return_value = [Mock(image_ref="sha256:earlier")]
    node.list(WEB)
    assert await node.start("web") == "sha256:earlier"


@pytest.mark.parametrize("text", ["{", WEB._replace(nodes=("other",)).text()])
async def test_an_image_with_a_damaged_entry_or_for_other_nodes_cannot_come(node, text):
    node.list(data={WEB.key: text})
    assert await node.start("web") == "ErrImageCopy"


@pytest.mark.parametrize(
    ("peers", "reason"), [({}, "ErrImageCopy"), ({"busy": ApiError(400, "", "")}, "ImageCopyPending")]
)
async def test_an_image_cannot_come_if_it_keeps_failing_while_the_pod_waits(node, monkeypatch, peers, reason):
    monkeypatch.setattr(sync_status, "LASTING_SECONDS", 0.0)
    node.offered = peers
    await node.follow(WEB)
    assert await node.start("web") == "ImageCopyPending"
    await node.follow(WEB)
    assert await node.start("web") == reason


async def test_an_image_that_was_removed_as_unused_is_deleted_but_not_pulled(node):
    node.stored[WEB.name] = DIGEST
    await node.follow(WEB)
    await node.follow(metadata={"annotations": {f"removed.knarr.dev/{WEB.key}": "1"}})
    assert not node.stored and await node.start("web") == "ErrImageCopy"
    node.stored[WEB.name] = "sha256:built-on-the-node"
    assert await node.start("web", "IfNotPresent") == "sha256:built-on-the-node"
    node.runtime.pull_image.assert_not_called()


async def test_tags_and_awaited_images_do_not_wait_for_a_running_copy(node):
    idle, tag = Entry("r.io/idle:1", "sha256:i"), WEB._replace(name="r.io/web:2")
    node.offered = {"a": DB, "b": WEB, "c": idle}
    fetch, begun, may_end = node.images._fetch, [], asyncio.Event()

    async def slow_fetch(peer, digest):
        if node.offered[peer].digest == digest:
            begun.append(digest)
            await (may_end.wait() if digest == DB.digest else asyncio.sleep(0))
        async for piece in fetch(peer, digest):
            yield piece

    node.images._fetch = slow_fetch
    newest = {"annotations": {f"loaded.knarr.dev/{DB.key}": "2", f"loaded.knarr.dev/{idle.key}": "1"}}
    running = asyncio.create_task(node.follow(DB, idle, WEB, metadata=newest))
    await until(lambda: begun, step=0.001)
    assert await node.start("web") == "ImageCopyPending"
    await until(lambda: WEB.name in node.stored, step=0.001)
    node.list(DB, idle, WEB, tag, metadata=newest)
    await until(lambda: tag.name in node.reports[-1], step=0.001)
    assert begun == [DB.digest, WEB.digest]
    may_end.set()
    assert await running and begun == [DB.digest, WEB.digest, idle.digest]


async def test_the_copy_of_a_replaced_image_is_cancelled(node):
    async def endless_fetch(_peer, _digest):
        yield await asyncio.Future()

    node.offered, node.images._fetch = {"peer": WEB}, endless_fetch
    running = asyncio.create_task(node.follow(WEB))
    await until(lambda: node.images._copies, step=0.001)
    node.stored[WEB.name] = "sha256:next"
    node.list(WEB._replace(digest="sha256:next"))
    assert await running and node.stored == {WEB.name: "sha256:next"}


@pytest.mark.parametrize(("awaits", "states"), [(True, ["pulling", "present"]), (False, ["absent", "absent"])])
async def test_a_release_waits_for_a_copy_and_a_plan_does_not(node, monkeypatch, awaits, states):
    early = EarlyPulls("n", node.puller, lambda: AsyncMock(image_config=AsyncMock(return_value={})))
    body = json.dumps({"attempt": "a", "secrets": [], "containers": [{"image": "web"}], "awaitsCopies": awaits})
    node.list(WEB)
    monkeypatch.setattr("knarr.agent.images.early_pulls.WAIT_SECONDS", 0.01 if awaits else DEADLINE_SECONDS)
    [before] = await early.report("shop", body)
    monkeypatch.setattr("knarr.agent.images.early_pulls.WAIT_SECONDS", DEADLINE_SECONDS)
    node.stored[WEB.name] = DIGEST
    [after] = await early.report("shop", body)
    early.close()
    assert [before["state"], after["state"]] == states
