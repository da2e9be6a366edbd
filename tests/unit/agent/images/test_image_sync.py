"""Goal: nodes share exactly the images of the list. Method: the list as it is written and read; archives of other
nodes."""

import asyncio
import gzip
import io
import json
import tarfile
from collections.abc import AsyncIterator
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent import AgentError
from knarr.agent.images.image_list import Entry, entries
from knarr.agent.images.peers import copy_image, node_server_url, verify
from knarr.agent.images.store import DockerStore
from knarr.agent.images.sync import LoadedImages, read_local_images
from knarr.agent.images.sync_status import transfers_of
from knarr.agent.node.image_status import MORE_IMAGES_ANNOTATION, listed_images, more_loaded_images, reports_image
from knarr.agent.runtime import Image
from knarr.containerd import ArchiveError
from knarr.containerd.archive import read
from knarr.kits.oci import Archive, add_file

from tests.support.polling import DEADLINE_SECONDS


def test_the_list_is_read_as_it_was_written() -> None:
    made = [Entry("a:1", "sha256:1", 5), Entry("b:1", "sha256:2", 6, ("n1",))]
    read = entries({"data": {entry.key: entry.text() for entry in made}})
    assert sorted(read) == made
    assert [entry.is_for("n2") for entry in made] == [True, False]
    assert made[0].reference == "a@sha256:1"
    assert entries({"data": {"a": made[0].text(), "b": "{", "c": "[]"}}) == made[:1]
    assert entries(None) == entries({}) == []


def test_a_node_is_asked_for_images_where_it_listens() -> None:
    status = {
        "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
    }
    assert node_server_url({"status": status}) == "https://10.0.0.1:10250"
    assert node_server_url({"status": status | {"nodeInfo": {"containerRuntimeVersion": "hollow://1"}}}) == ""
    assert node_server_url({}) == ""


def test_an_archive_of_another_node_must_hold_the_image(tmp_path: Path) -> None:
    """The list has the digest of the manifest, or that of the configuration."""
    path = tmp_path / "a.tar"
    made = Archive()
    made.image("knarr.dev/a:1", [made.layer(lambda tar: add_file(tar, "a", b"a"))])
    made.write(path)
    with read(path) as archive:
        [image] = archive.images
    for digest in (image.target["digest"], image.config["digest"]):
        verify(path, Entry("knarr.dev/a:1", digest))
    for wrong in (Entry("knarr.dev/b:1", image.target["digest"]), Entry("knarr.dev/a:1", "sha256:0")):
        with pytest.raises(ArchiveError, match="another image"):
            verify(path, wrong)


def packed(path, name="r.io/web:1"):
    made = Archive()
    made.image(name, [made.layer(lambda tar: add_file(tar, "name", name.encode()))])
    made.write(path)
    with read(path) as archive:
        return archive.images[0]


def files_of(data):
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        return {member.name: tar.extractfile(member).read() for member in tar}


def append(path, files):
    with tarfile.open(path, "a") as tar:
        for name, data in files.items():
            add_file(tar, name, data)


async def test_docker_gets_only_the_image_that_was_checked(tmp_path):
    """Docker's classic store loads what manifest.json names, and the check reads index.json."""
    packed(path := tmp_path / "web.tar")
    packed(other := tmp_path / "other.tar", "r.io/db:1")
    original, sent = files_of(path.read_bytes()), {}
    append(path, {name: data for name, data in files_of(other.read_bytes()).items() if name != "index.json"})

    async def complete(_path, _query, body):
        sent.update(files_of(b"".join([piece async for piece in body])))

    await DockerStore(AsyncMock(complete=complete)).load(path)
    assert sent.keys() == original.keys()
    assert json.loads(sent["manifest.json"]) == json.loads(original["manifest.json"])


def test_a_manifest_that_the_list_does_not_vouch_for_is_replaced(tmp_path):
    sent = packed(path := tmp_path / "a.tar")
    verify(path, Entry(sent.name, sent.config["digest"]))
    with read(path) as archive:
        [image] = archive.images
        assert sent.manifest["digest"] not in archive.blobs
        assert [blob["digest"] for blob in image.blobs[1:]] == [blob["digest"] for blob in sent.blobs[1:]]


@pytest.mark.parametrize("vouched", ["target", "config"])
def test_an_archive_with_an_exchanged_layer_is_rejected(tmp_path, vouched):
    image = packed(path := tmp_path / "a.tar")
    [layer] = image.layers
    append(path, {"blobs/" + layer["digest"].replace(":", "/"): bytes(layer["size"])})
    with pytest.raises(ArchiveError, match="other contents"):
        verify(path, Entry(image.name, getattr(image, vouched)["digest"]))


def test_a_node_does_not_decompress_what_another_sends(tmp_path):
    image = packed(path := tmp_path / "a.tar")
    path.write_bytes(gzip.compress(path.read_bytes()))
    with pytest.raises(ArchiveError, match="is compressed"):
        verify(path, Entry(image.name, image.target["digest"]))


async def test_a_download_ends_when_it_is_far_larger_than_its_image(tmp_path, monkeypatch):
    monkeypatch.setattr("knarr.agent.images.peers.DOWNLOAD_BYTES_EXTRA", 0)
    pieces = []

    async def fetch(_peer, _digest):
        for number in range(100):
            pieces.append(number)
            yield bytes(1000)

    with pytest.raises(AgentError, match="peer: it sent over 20,000 bytes"):
        await copy_image(AsyncMock(), tmp_path, ["peer"], fetch, Entry("r.io/web:1", "sha256:1", 1000))
    assert len(pieces) == 21 and not list(tmp_path.iterdir())


def test_a_node_knows_the_images_that_an_earlier_version_wrote_down(tmp_path: Path) -> None:
    path = tmp_path / "known.json"
    assert read_local_images(path) == {}
    path.write_text("")  # after a power cut
    assert read_local_images(path) == {}
    path.write_text('["a:1"]')
    assert read_local_images(path) == {"a:1": ("", "")}
    path.write_text('{"a:1": ["sha256:1", "sha256:2"]}')
    assert read_local_images(path) == {"a:1": ("sha256:1", "sha256:2")}


async def test_each_image_is_fetched_once_and_a_failure_costs_only_that_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A peer sends `web` under its second tag, stalls in the middle of another image, and sends one that is too big."""
    monkeypatch.setattr("knarr.agent.images.sync_status.REPORT_SECONDS", 0.0)
    archives, listed, fetched = {}, [], []
    for name in ("r.io/big:1", "r.io/stalls:1", "r.io/web:2"):
        made = Archive()
        made.image(name, [], Cmd=[name])
        made.write(tmp_path / "a.tar")
        with read(tmp_path / "a.tar") as archive:
            listed.append(Entry(name, archive.images[0].target["digest"]))
        archives[listed[-1].digest] = (tmp_path / "a.tar").read_bytes()
    listed.insert(2, listed[2]._replace(name="r.io/web:1"))

    async def fetch(_peer: str, digest: str) -> AsyncIterator[bytes]:
        fetched.append(digest)
        stalls = digest == listed[1].digest
        monkeypatch.setattr("knarr.agent.images.peers.STALL_SECONDS", 0.05 if stalls else 600.0)
        yield archives[digest]
        if stalls:
            await asyncio.Event().wait()

    client, store, tell = AsyncMock(), AsyncMock(), AsyncMock()
    store.present.return_value, store.image_id.return_value = {}, "sha256:1"
    store.load.side_effect = [AgentError("the disk is full"), {}]
    images = LoadedImages(client, "n", store, tmp_path, AsyncMock(return_value=["peer"]), fetch, tell)
    images._on_list_change("ADDED", {"data": {str(number): entry.text() for number, entry in enumerate(listed)}}, None)
    assert not await images._reconcile()
    assert fetched == list(archives)
    store.tag.assert_any_await("r.io/web:2", "r.io/web:1")
    tell.assert_awaited_with({entry.name: entry.reference for entry in listed[2:]})

    patches: asyncio.Queue[dict[str, object]] = asyncio.Queue()
    client.patch.side_effect = lambda _resource, _name, patch: patches.put_nowait(patch)
    reporting = asyncio.create_task(images._transfers.run())
    errors = {
        name: each.error for name, each in transfers_of(await asyncio.wait_for(patches.get(), DEADLINE_SECONDS)).items()
    }
    reporting.cancel()
    assert errors == {"r.io/big:1": "the disk is full", "r.io/stalls:1": "peer: the download stalled"}


async def test_an_image_that_another_program_removed_is_fetched_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.agent.images.sync.CHECK_SECONDS", 0.01)
    monkeypatch.setattr("knarr.agent.images.sync.Informer", lambda *_args, **_options: AsyncMock())
    entry, store, asked = Entry("r.io/web:1", "sha256:1"), AsyncMock(), asyncio.Event()
    store.present.side_effect = chain([{entry.name: entry.digest}], repeat({}))
    store.image_id.return_value = entry.digest

    async def peers(_aliases: object) -> list[str]:
        asked.set()
        return []

    images = LoadedImages(AsyncMock(), "n", store, tmp_path, peers, AsyncMock(), AsyncMock())
    images._on_list_change("ADDED", {"data": {entry.key: entry.text()}}, None)
    running = asyncio.create_task(images.run())
    assert await asyncio.wait_for(asked.wait(), DEADLINE_SECONDS)
    running.cancel()


async def test_images_stay_when_their_list_is_deleted(tmp_path: Path) -> None:
    entry, store = Entry("r.io/web:1", "sha256:1"), AsyncMock()
    store.present.return_value, store.image_id.return_value = {entry.name: entry.digest}, entry.digest
    images = LoadedImages(AsyncMock(), "n", store, tmp_path, AsyncMock(), AsyncMock(), AsyncMock())
    for event in ("ADDED", "DELETED"):
        images._on_list_change(event, {"data": {entry.key: entry.text()}}, None)
        assert await images._reconcile()
    store.remove.assert_not_called()


async def test_the_space_of_a_replaced_or_removed_image_is_freed_once_no_container_uses_it(tmp_path):
    store, freed, in_use = AsyncMock(), [], {"sha256:1"}
    store.remove_unnamed.side_effect = lambda image_id: image_id not in in_use and not freed.append(image_id)
    images = LoadedImages(AsyncMock(), "n", store, tmp_path, AsyncMock(), AsyncMock(), AsyncMock())
    for revision, entry in enumerate((Entry("r.io/web:1", "sha256:1"), Entry("r.io/web:1", "sha256:2"), None), 1):
        if entry:
            store.present.return_value, store.image_id.return_value = {entry.name: entry.digest}, entry.digest
        data = {entry.key: entry.text()} if entry else {}
        images._on_list_change("MODIFIED", {"metadata": {"resourceVersion": str(revision)}, "data": data}, None)
        assert await images._reconcile() and images.revision == revision
    assert freed == ["sha256:2"]
    in_use.clear()
    assert await images._reconcile() and freed == ["sha256:2", "sha256:1"] and not images.has_any()


def test_a_node_lists_its_newest_images_and_still_reports_the_others():
    loaded = {f"r.io/web:{number}": f"r.io/web@sha256:{number}" for number in range(200)}
    tags = list(loaded)
    images = [Image("many", tuple(tags[100:]), (), 1), *(Image(tag, (tag,), (), 1) for tag in tags[:100])]
    for count in (1, len(images)):
        here = {tag: loaded[tag] for tag in tags if any(tag in image.tags for image in images[:count])}
        listed = listed_images([Image("big", ("r.io/big:1",), (), 9), *images[:count]], here)
        assert len(listed) <= 50 and len(listed[0]["names"]) <= 20 and next(iter(here)) in listed[0]["names"]
        annotations = {MORE_IMAGES_ANNOTATION: more_loaded_images(listed, here)}
        node = {"metadata": {"annotations": annotations}, "status": {"images": listed}}
        assert [tag for tag in tags if reports_image(node, tag, loaded[tag])] == list(here)
        assert not reports_image(node, tags[-1], "r.io/web@sha256:other")
