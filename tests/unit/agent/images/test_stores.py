"""Goal: both image stores keep their common promises, and explain a runtime's errors. Method: a containerd and a
Docker Engine in memory."""

import asyncio
import io
import json
import os
import tarfile
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import node_config
from knarr.agent.errors import AgentError, ImageMissing
from knarr.agent.host.mounts import MountSource
from knarr.agent.images import store as module
from knarr.agent.images.store import ContainerdStore, DockerStore, archive_timeout_seconds, store_of
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.docker.engine import Engine
from knarr.agent.runtime.docker.pulled_images import PulledImages
from knarr.containerd import ArchiveError, Error, NoSpace, NotFound
from knarr.containerd.images import chain_ids

from tests.unit.agent.images.test_image_sync import packed

WEB, ID = "r.io/web:1", "sha256:1"


class Containerd:
    """Its own API and its CRI. `names` has the digest of each name, and `views` the parent of each snapshot."""

    def __init__(self, monkeypatch):
        self.names, self.views, self.blobs, self.used = {}, {}, {}, []
        self.runtime_name, self.snapshotter, self.mount_count = "containerd", "", 1
        self.directory = "/var/lib/containerd/io.containerd.snapshotter.v1.btrfs"
        self.images = SimpleNamespace(list=self._list, delete=self._delete)
        self.snapshots = SimpleNamespace(mounts=self._mounts, view=self._view, remove=self._remove_view)
        self.flush_images, self.close, self.__aexit__ = AsyncMock(), AsyncMock(), AsyncMock()
        monkeypatch.setattr(module, "Client", lambda *_: self)
        monkeypatch.setattr(module, "CriRuntime", lambda _endpoint: self)
        monkeypatch.setattr(module, "read_blob", self._read_blob)
        monkeypatch.setattr(module, "tag", self._tag)
        self.store = ContainerdStore("unix:///none")

    @staticmethod
    def _find(table, key):
        if key not in table:
            raise NotFound(f"{key}: not found")
        return table[key]

    async def _list(self):
        return Mock(images=[SimpleNamespace(name=n, target=Mock(digest=each)) for n, each in self.names.items()])

    async def _delete(self, name, sync):
        self._find(self.names, name)
        del self.names[name]

    async def _tag(self, _client, name, new_name):
        self.names[new_name] = self._find(self.names, name)

    async def _read_blob(self, _client, digest):
        return json.dumps(self._find(self.blobs, digest))

    async def _mounts(self, snapshotter, key):
        parent = self._find(self.views, key)
        return Mock(mounts=[Mock(type=snapshotter, source=parent, options=["ro"])] * self.mount_count)

    async def _view(self, snapshotter, key, parent, labels):
        assert "containerd.io/gc.root" in labels
        self.views[key] = parent
        return await self._mounts(snapshotter, key)

    async def _remove_view(self, snapshotter, key):
        self._find(self.views, key)
        del self.views[key]

    async def load(self, _archive, _progress, scratch_dir):
        return [SimpleNamespace(name=WEB, digest="manifest")]

    async def image(self, name):
        return Mock(id=f"id of {self._find(self.names, name)}")

    async def export(self, name):
        yield self._find(self.names, name).encode()

    async def info(self):
        return SimpleNamespace(name=self.runtime_name)

    async def image_filesystem(self):
        return self.directory and Mock(mountpoint=self.directory)

    async def containers(self):
        return [Mock(image=image, image_ref=reference) for image, reference in self.used]


@pytest.fixture
def containerd(monkeypatch):
    return Containerd(monkeypatch)


@pytest.mark.parametrize(
    ("configured", "directory", "expected"),
    [
        ("", "/x/io.containerd.snapshotter.v1.zfs", "zfs"),
        ("", "/x", "overlayfs"),
        ("", None, "overlayfs"),
        ("a", "/x", "a"),
    ],
)
async def test_containerd_unpacks_for_the_snapshotter_of_its_cri(containerd, tmp_path, configured, directory, expected):
    containerd.snapshotter, containerd.directory = configured, directory
    assert await containerd.store.load(tmp_path) == {WEB: "manifest"}
    assert containerd.snapshotter == expected and containerd.flush_images.await_count == 1


async def test_containerd_s_names_are_added_read_and_removed(containerd):
    store = containerd.store
    containerd.names[WEB] = "manifest"
    await store.tag(WEB, "new")
    for _ in range(2):
        await store.remove(WEB)
    assert await store.present() == {"new": "manifest"} and await store.image_id("new") == "id of manifest"
    assert [piece async for piece in store.export("new")] == [b"manifest"]
    with pytest.raises(AgentError, match="containerd refuses it"):
        await anext(store.export(WEB))
    await store.close()
    assert containerd.close.await_count == containerd.__aexit__.await_count == 1


@pytest.mark.parametrize(
    ("names", "used", "is_done", "left"),
    [
        ({ID: "a", "other": "b"}, [("x", "y")], True, ["other"]),
        ({ID: "a", WEB: "a"}, [], True, [ID, WEB]),
        ({WEB: "a"}, [], True, [WEB]),
        ({ID: "a"}, [("x", "y"), (ID, "")], False, [ID]),
        ({ID: "a"}, [("", ID)], False, [ID]),
    ],
)
async def test_containerd_frees_only_an_image_without_names_and_containers(containerd, names, used, is_done, left):
    containerd.names, containerd.used = dict(names), used
    assert await containerd.store.remove_unnamed(ID) is is_done and list(containerd.names) == left


async def test_containerd_keeps_a_view_of_the_top_layer_until_it_is_released(containerd, tmp_path):
    containerd.blobs[ID] = {"rootfs": {"diff_ids": ["lower", "upper"]}}
    expected = MountSource("btrfs", chain_ids(["lower", "upper"])[1], ("ro",))
    directories = [tmp_path / "a/1", tmp_path / "a/2", tmp_path / "b/1"]
    assert [await containerd.store.unpack(ID, each) for each in directories] == [expected] * 3
    containerd.blobs.clear()
    assert await containerd.store.unpack(ID, directories[0]) == expected
    for _ in range(2):
        await containerd.store.release(directories[0])
    containerd.runtime_name = "cri-o"
    await containerd.store.release(directories[1])
    assert len(containerd.views) == 2


@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        ({"runtime_name": "cri-o"}, AgentError, "this node has cri-o"),
        ({"blobs": {}}, ImageMissing, "containerd has no image"),
        ({"blobs": {ID: {}}}, AgentError, "not a container image with layers"),
        ({"mount_count": 2}, AgentError, "do not work with the snapshotter btrfs"),
    ],
)
async def test_containerd_explains_why_an_image_cannot_be_a_volume(containerd, tmp_path, change, error, message):
    containerd.blobs[ID] = {"rootfs": {"diff_ids": ["layer"]}}
    vars(containerd).update(change)
    with pytest.raises(error, match=message):
        await containerd.store.unpack(ID, tmp_path)


@pytest.mark.parametrize(
    ("error", "message", "hint"),
    [
        (ArchiveError("no archive", "save it"), "no archive", "save it"),
        (Error("unknown service", "Unimplemented"), "this node has another runtime", "push the image"),
        (NoSpace("quota"), "the disk of containerd is full", "knarr image prune"),
        (RuntimeCallError("no space left on device"), "the disk of containerd is full", "knarr image prune"),
        (Error("down", "Unavailable"), "containerd refuses it: down", "knarr status"),
        (TimeoutError(), "containerd did not finish within", "see its log"),
    ],
)
async def test_an_error_of_the_runtime_gets_a_hint(containerd, error, message, hint):
    containerd.images.list = AsyncMock(side_effect=error)
    with pytest.raises(AgentError, match=message) as raised:
        await containerd.store.present()
    assert hint in raised.value.hint


def tar_of(files):
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w") as tar:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            info.size, info.uid, info.gid = len(content), os.getuid(), os.getgid()
            tar.addfile(info, io.BytesIO(content))
    return data.getvalue()


class Docker:
    """An Engine with one image."""

    def __init__(self):
        self.image = {"Id": ID, "Size": 1, "RepoTags": [WEB], "RepoDigests": []}
        self.containers, self.deleted, self.exports = [], [], 0
        layers = {"1": tar_of({"a": b"old", "b": b"kept"}), "2": tar_of({"a": b"new"})}
        self.archive = tar_of({"manifest.json": json.dumps([{"Layers": list(layers)}]).encode(), **layers})
        self.flush_images, self.close = AsyncMock(), AsyncMock()
        self.store = DockerStore(self)

    async def call(self, method, path, query=None):
        if path == "/images/json":
            return [self.image]
        if path == "/containers/json":
            assert query == {"all": "1", "filters": {"ancestor": [ID]}}
            return self.containers
        name = path.removeprefix("/images/").removesuffix("/json")
        if name not in (ID, *self.image["RepoTags"]):
            raise RuntimeCallError("no such image", not_found=True)
        return self.deleted.append(name) if method == "DELETE" else self.image

    async def tag(self, _name, new_name):
        self.image["RepoTags"].append(new_name)

    async def complete(self, _path, _query, body):
        self.received = sum([len(piece) async for piece in body])

    async def stream(self, _method, _path, stall_seconds):
        self.exports += 1
        yield self.archive[:100]
        yield self.archive[100:]


@pytest.fixture
def docker(monkeypatch):
    monkeypatch.setattr(module, "flush_images", Mock())
    monkeypatch.setattr(module, "sync_directory", Mock())
    return Docker()


async def test_docker_s_names_are_loaded_added_and_removed(docker, tmp_path):
    packed(tmp_path / "web.tar")
    progress = []
    assert await docker.store.load(tmp_path / "web.tar", progress.append) == {WEB: ID}
    assert progress[-1] == docker.received and docker.flush_images.await_count == 1
    await docker.store.tag(WEB, "r.io/web:2")
    assert await docker.store.present() == {WEB: ID, "r.io/web:2": ID}
    for name in (WEB, "unknown"):
        await docker.store.remove(name)
    await docker.store.close()
    assert docker.deleted == [WEB] and docker.close.await_count == 1


@pytest.mark.parametrize(
    ("image", "containers", "is_done", "deleted"),
    [
        ({}, [], True, []),
        ({"RepoTags": [], "RepoDigests": ["r.io/web@sha256:2"]}, [], True, []),
        ({"RepoTags": []}, [{}], False, []),
        ({"RepoTags": []}, [], True, [ID]),
    ],
)
async def test_docker_frees_only_an_image_without_names_and_containers(docker, image, containers, is_done, deleted):
    docker.image |= image
    docker.containers = containers
    assert await docker.store.remove_unnamed(ID) is is_done and docker.deleted == deleted
    assert await docker.store.remove_unnamed("sha256:gone")


async def test_docker_s_image_is_copied_once_and_is_never_half_there(docker, tmp_path):
    (tmp_path / "left-by-a-crash").mkdir()
    for _ in range(2):
        assert await docker.store.unpack(ID, tmp_path) == MountSource("bind", str(tmp_path / "root"))
    assert {path.name: path.read_bytes() for path in (tmp_path / "root").iterdir()} == {"a": b"new", "b": b"kept"}
    assert docker.exports == module.flush_images.call_count == 1 and not (tmp_path / "left-by-a-crash").exists()
    for _ in range(2):
        await docker.store.release(tmp_path)
    assert not (tmp_path / "root").exists() and module.sync_directory.called


@pytest.mark.parametrize("archive", [b"no tar" * 100, tar_of({}), tar_of({"manifest.json": b"[]"})], ids=range(3))
async def test_a_damaged_export_leaves_nothing(docker, tmp_path, archive):
    docker.archive = archive
    with pytest.raises(OSError, match="cannot unpack the image"):
        await docker.store.unpack(ID, tmp_path)
    with pytest.raises(ImageMissing, match="Docker has no image"):
        await docker.store.unpack("sha256:gone", tmp_path)
    assert not os.listdir(tmp_path)


class OldEngine(Engine):
    """Describes its image as empty, and cannot export it. The image has no command."""

    def __init__(self):
        super().__init__()
        self.containers, self.created = {}, 0

    async def call(self, method, path, query=None, body=None):
        if path.startswith("/images/"):
            return {"Id": ID, "Architecture": "", "Config": {"Volumes": None}}
        if method == "DELETE":
            assert query == {"v": "1"}
            return self.containers.clear()
        if method == "GET":
            return {"Config": self.containers["c"]}
        if "Cmd" not in body:
            raise RuntimeCallError("no command specified")
        self.containers["c"], self.created = {"Volumes": {"/data": {}}, "Cmd": body["Cmd"]}, self.created + 1
        return {"Id": "c"}

    async def stream(self, _method, path, stall_seconds):
        yield tar_of({"a": b"file"} if path == "/containers/c/export" else {})


async def test_an_image_that_docker_describes_as_empty_is_read_from_a_container(docker, tmp_path):
    store = DockerStore(engine := OldEngine())
    for _ in range(2):
        assert await store.image_config(ID) == {"Volumes": {"/data": {}}, "Cmd": None}
    assert engine.created == 1
    await store.unpack(ID, tmp_path)
    assert (tmp_path / "root/a").read_bytes() == b"file" and not engine.containers


async def test_docker_has_a_registrys_digest_only_for_the_tags_that_knarr_has_pulled(tmp_path):
    pulled = PulledImages(tmp_path)
    pulled.add(ID)
    pulled.set_digest(WEB, "sha256:index", ID)
    store = DockerStore(Mock(), PulledImages(tmp_path))
    assert [await store.pulled_digest(name) for name in (WEB, "r.io/built:1")] == ["sha256:index", ""]
    pulled.remove(ID)
    assert await store.pulled_digest(WEB) == "" and not pulled.ids()


async def test_the_unpacking_is_told_when_no_pod_waits_any_more(docker, tmp_path, monkeypatch):
    loop, began = asyncio.get_running_loop(), asyncio.Future()

    def unpack(_archive, _root, cancelled, _is_flat):
        loop.call_soon_threadsafe(began.set_result, cancelled)
        cancelled.wait(60)

    monkeypatch.setattr("knarr.agent.images.layers.unpack", unpack)
    unpacking = asyncio.create_task(docker.store.unpack(ID, tmp_path))
    cancelled = await began
    unpacking.cancel()
    await asyncio.wait([unpacking])
    assert cancelled.is_set()


@pytest.mark.parametrize(
    ("cri", "docker", "expected"),
    [("", "unix:///d", "Docker unix:///d"), ("unix:///c", None, "CRI unix:///c"), ("", None, "CRI own")],
)
def test_a_node_uses_the_store_of_its_runtime(monkeypatch, cri, docker, expected):
    monkeypatch.setattr(module, "Engine", str)
    monkeypatch.setattr(module, "Containerd", lambda _config: Mock(endpoint="own"))
    monkeypatch.setattr(module, "DockerStore", "Docker {}".format)
    monkeypatch.setattr(module, "ContainerdStore", "CRI {}".format)
    assert store_of(node_config("/none", "n", cri, docker)) == expected


def test_a_large_archive_gets_more_time():
    assert (archive_timeout_seconds(0), archive_timeout_seconds(10**9)) == (300, 5300)
