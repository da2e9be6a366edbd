"""Goal: the files of an image stay for as long as a pod may have them mounted. Method: pods' directories, and a store
that only keeps a set."""

import asyncio
import shutil
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import AgentError, node_config
from knarr.agent.images import unpacked
from knarr.agent.images.unpacked import UnpackedImages, read_image_id

A, B = (f"sha256:{letter * 64}" for letter in "ab")


class Node:
    def __init__(self, directory, monkeypatch):
        self.config = node_config(str(directory), "n", "")
        self.config.pods_dir.mkdir(parents=True)
        self.images = UnpackedImages(self.config)
        self.kept, self.mounted = {}, set()
        self.store = AsyncMock()
        self.store.unpack.side_effect = self._unpack
        self.store.release.side_effect = self.kept.pop
        self.open_store = Mock(return_value=self.store)
        monkeypatch.setattr("knarr.agent.images.store.store_of", self.open_store)
        monkeypatch.setattr(unpacked, "is_mount_point", self.mounted.__contains__)

    def _unpack(self, image_id, directory):
        assert directory.is_dir() and ":" not in directory.name
        self.kept[directory] = image_id
        return f"mount of {image_id}"

    def add_pod(self, uid, image_id, is_mounted=True):
        pod = self.config.pods_dir / uid
        volume = pod / "volumes/kubernetes.io~image/v"
        volume.mkdir(parents=True)
        (pod / "image-volumes").mkdir()
        (pod / "image-volumes/v").write_text(image_id)
        if is_mounted:
            self.mounted.add(volume)

    def on_disk(self):
        assert set(self.kept) == set(self.config.data_dir.resolve().glob("agent/image-volumes/*"))
        assert self.store.close.await_count == self.open_store.call_count
        return set(self.kept.values())


@pytest.fixture
async def node(tmp_path, monkeypatch):
    made = Node(tmp_path, monkeypatch)
    assert [await made.images.acquire(each) for each in (A, B)] == [f"mount of {A}", f"mount of {B}"]
    return made


async def test_an_image_is_released_with_its_last_pod(node):
    node.add_pod("1", A)
    node.add_pod("2", A)
    for uid in "12":
        assert await node.images.prune() == node.on_disk() == {A}
        shutil.rmtree(node.config.pods_dir / uid)
    assert node.open_store.call_count == 3
    assert await node.images.prune() == node.on_disk() == set()


@pytest.mark.parametrize(("is_mounted", "kept"), [(True, {A, B}), (False, set())])
async def test_a_mounted_volume_whose_record_is_damaged_keeps_all_images(node, is_mounted, kept):
    node.add_pod("1", "damaged", is_mounted)
    await node.images.prune()
    assert node.on_disk() == kept


async def test_an_image_that_a_pod_takes_during_the_pruning_stays(node):
    def release(directory):
        node.add_pod("new", ({A, B} - {node.kept.pop(directory)}).pop())

    node.store.release.side_effect = release
    await node.images.prune()
    assert len(node.on_disk()) == 1


async def test_pruning_does_not_wait_for_an_image_that_is_being_unpacked(node):
    began, finished = asyncio.Event(), asyncio.Event()

    async def unpack(*_):
        began.set()
        await finished.wait()

    node.store.unpack.side_effect = unpack
    unpacking = asyncio.create_task(node.images.acquire(A))
    await began.wait()
    await node.images.prune()
    finished.set()
    await unpacking
    assert node.on_disk() == {A}


async def test_a_failed_release_is_tried_again(node, caplog):
    node.add_pod("1", A)
    node.store.release.side_effect = AgentError("the runtime is down")
    await node.images.release_all()
    assert node.on_disk() == {A, B} and "could not release the image" in caplog.text
    node.store.release.side_effect = node.kept.pop
    await node.images.release_all()
    assert node.on_disk() == set()


@pytest.mark.parametrize(("content", "expected"), [(A, A), (A[:-1], ""), (f"{A}/..", ""), ("", "")])
def test_only_a_whole_id_is_read(tmp_path, content, expected):
    (tmp_path / "v").write_text(content)
    assert read_image_id(tmp_path / "v") == expected
