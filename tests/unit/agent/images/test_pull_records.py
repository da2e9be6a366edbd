"""Goal: only pods with a login use an image that was pulled with one, whatever fails. Method: a runtime in memory.
A pod with the policy Never shows who may use the node's copy."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images import pull_records
from knarr.agent.images.pull import ImageError, ImagePuller
from knarr.agent.images.pull_records import PullRecords
from knarr.agent.runtime import Image, RuntimeCallError

from tests.unit.agent.images.test_images import IMAGE, secret

PRIVATE = Image("sha256:1", (IMAGE,))


def login(user: str, uid: str) -> dict[str, Any]:
    return secret(user) | {"metadata": {"uid": uid}}


OWNER = login("owner", "1")


class Node:
    """A runtime, and the agent's puller."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.present, self.loaded, self.running = directory, [], set(), []
        self.users, self.after_download, self.registries = {"owner"}, AsyncMock(), None
        self.restart()

    def restart(self) -> None:
        self.records = PullRecords(self.directory, self, lambda: self.loaded)
        self.puller = ImagePuller(self, registries=self.registries, records=self.records)

    async def images(self) -> list[Image]:
        return self.present

    async def image(self, reference: str) -> Image | None:
        return next((image for image in self.present if reference in (image.id, *image.tags)), None)

    async def containers(self, labels: dict[str, str]) -> list[Any]:
        return [Mock(image_ref=PRIVATE.id) for uid in self.running if uid in labels.values()]

    async def pull_image(self, _reference: str, auth: Any, _sandbox: Any) -> str:
        if (auth and auth["username"]) not in self.users:
            raise RuntimeCallError("401 Unauthorized")
        self.present = [*self.present, PRIVATE]
        await self.after_download()
        return PRIVATE.id

    async def starts(self, *secrets: Any, policy: str = "Never", image: str = IMAGE, uid: str = "pod") -> bool:
        self.puller.forget(uid)
        try:
            await self.puller.ensure(uid, {"image": image, "imagePullPolicy": policy}, None, secrets, Mock())
        except ImageError:
            return False
        return True


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(pull_records, "ABANDONED_SECONDS", 0.0)
    return Node(tmp_path)


async def test_a_private_image_needs_the_same_login_or_secret(node: Node) -> None:
    assert await node.starts(login("wrong", "2"), OWNER, policy="IfNotPresent")
    node.restart()
    assert not await node.starts() and not await node.starts(image=PRIVATE.id)
    assert not await node.starts(login("wrong", "2"), policy="IfNotPresent")
    assert await node.starts(login("rotated", "1")) and not await node.starts(login("rotated", "3"))
    assert await node.starts(login("owner", "3")) and await node.starts(login("rotated", "3"))
    assert not any("owner" in path.read_text() for path in node.directory.iterdir())


@pytest.mark.parametrize("how", ["present before", "loaded", "anonymous", "node's login"])
async def test_other_images_are_for_all_pods(node: Node, how: str) -> None:
    node.present = [PRIVATE] if how == "present before" else []
    assert await node.starts(OWNER, policy="Always")
    if how == "loaded":
        node.loaded = {PRIVATE.id}
    elif how != "present before":
        node.registries = Mock(
            mirror_logins=lambda _: [], login=lambda _: None if how == "anonymous" else {"username": "owner"}
        )
        node.users.add(None)
        node.restart()
        assert await node.starts(policy="IfNotPresent")
    node.restart()
    assert await node.starts()


async def test_an_image_that_is_built_after_a_failed_pull_is_for_all_pods(node: Node) -> None:
    assert not await node.starts(login("wrong", "2"), policy="Always")
    node.present = [PRIVATE]
    assert await node.starts() and not any(node.directory.iterdir())


@pytest.mark.parametrize("content", [b"", b"\xff", b"{}", b"[[]]"])
async def test_a_damaged_record_admits_only_pods_that_have_run_the_image(node: Node, content: bytes) -> None:
    assert await node.starts(OWNER, policy="Always")
    next(node.directory.iterdir()).write_bytes(content)
    node.running = ["running"]
    node.restart()
    assert not await node.starts() and await node.starts(uid="running")
    assert await node.starts(OWNER, policy="IfNotPresent") and await node.starts(OWNER) and not await node.starts()


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_an_interrupted_pull_leaves_its_image_private(node: Node, is_damaged: bool) -> None:
    downloaded, node.present = asyncio.Event(), [Image("sha256:2", ("reg.example/other:1",))]

    async def hang() -> None:
        downloaded.set()
        await asyncio.Event().wait()

    node.after_download = hang
    pulling = asyncio.create_task(node.starts(OWNER, policy="Always"))
    await downloaded.wait()
    assert not await node.starts(image=PRIVATE.id)
    if is_damaged:
        next(node.directory.iterdir()).write_bytes(b"")
    for _ in range(2):
        node.restart()
        assert not await node.starts() and await node.starts(image="reg.example/other:1")
        await node.records.prune(node.present)
    assert [path.name for path in node.directory.iterdir()] == [f"pulled-{PRIVATE.id}"]
    pulling.cancel()
    await asyncio.wait([pulling])


@pytest.mark.parametrize("error", [RuntimeCallError("connection lost"), OSError("no space left")])
async def test_a_pull_that_fails_late_leaves_its_image_private(node: Node, error: Exception) -> None:
    node.after_download.side_effect = error
    assert not await node.starts(OWNER, policy="Always") and not await node.starts()
    node.restart()
    assert not await node.starts()


async def test_a_record_goes_only_with_its_image(node: Node) -> None:
    assert await node.starts(OWNER, policy="Always")
    await node.records.prune([])  # a list from before the pull
    assert not await node.starts()
    node.present = []
    await node.records.prune([])
    assert not any(node.directory.iterdir())
