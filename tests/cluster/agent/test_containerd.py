"""Goal: `knarr.containerd` loads images and runs containers, and a failed load leaves nothing. Method: its example and
its calls against a containerd of this test."""

import asyncio
import hashlib
import io
import json
import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from knarr.agent import AgentError
from knarr.agent.daemons.containerd import Containerd, snapshotter
from knarr.agent.host import mounts
from knarr.agent.images.store import store_of
from knarr.containerd import ArchiveError, Client, Container, Error, NotFound
from knarr.containerd.api import task_events_pb2
from knarr.containerd.archive import host_architectures
from knarr.kits.oci import Archive, add_file

from tests.cluster.agent.node import ROOT, config_for, images, own_containerd
from tests.support.polling import until

BUSYBOX = "knarr.dev/busybox:1"


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Client]:
    async with own_containerd(tmp_path):
        containerd = Containerd(config_for(tmp_path))
        async with Client(containerd.endpoint, "test", snapshotter(containerd.dir)) as made:
            yield made
            for image in (await made.images.list()).images:
                await made.images.delete(name=image.name, sync=True)
            await made.namespaces.delete(name="test")


async def blobs(client: Client) -> int:
    return sum([len(answer.info) async for answer in client.content.list()])


async def run(container: Container, command: str, stdin: bytes | None = None) -> tuple[int, bytes, bytes]:
    return await (await container.exec(["sh", "-c", command], stdin)).output()


async def first_end(client: Client) -> tuple[str, str]:
    """The container and the id of the first process that ends in this namespace, other than by exec."""
    async for envelope in client.events.subscribe(filters=['topic=="/tasks/exit",namespace==test']):
        event = task_events_pb2.TaskExit.FromString(envelope.event.value)
        if event.id == event.container_id:
            return event.container_id, event.id
    raise AssertionError("the events ended")


async def test_the_example_runs_a_container(tmp_path: Path) -> None:
    async with own_containerd(tmp_path):
        address = Containerd(config_for(tmp_path)).endpoint
        command = [
            sys.executable,
            str(ROOT / "deploy/examples/containerd/run.py"),
            str(images()),
            "sh",
            "-c",
            "echo hi; exit 3",
        ]
        env = {**os.environ, "CONTAINERD_ADDRESS": address}
        done = await asyncio.to_thread(lambda: subprocess.run(command, env=env, capture_output=True, text=True))
        assert (done.returncode, done.stdout) == (3, "hi\n"), done.stderr
        async with Client(address, "example") as client:
            assert not (await client.containers.list()).containers


async def test_a_container_has_processes_input_and_events(client: Client) -> None:
    [image] = await client.load(images())
    assert image.name == BUSYBOX and image.config["Cmd"] == ["sh"]
    ended = asyncio.create_task(first_end(client))
    async with client.container("c", image, ["sleep", "100"], env={"A": "b"}) as container:
        process = await container.start()
        assert await run(container, "echo $A; echo bad >&2; exit 4") == (4, b"b\n", b"bad\n")
        given = os.urandom(300_000)
        assert await run(container, "cat", stdin=given) == (0, given, b"")
        [task] = (await client.tasks.list()).tasks
        assert (task.id, task.pid) == ("c", process.pid)
        await process.kill(signal.SIGKILL)
        assert await process.wait() == 137
        await process.kill()
        assert await ended == ("c", "c")
    with pytest.raises(NotFound):
        await client.containers.get(id="c")
    async with client.container("c", image, ["no-such-program"]) as container:
        with pytest.raises(Error, match="no-such-program"):
            await container.start()


async def test_an_export_can_be_loaded_again(client: Client, tmp_path: Path) -> None:
    [image] = await client.load(images())
    again = tmp_path / "again.tar"
    with again.open("wb") as file:
        async for piece in client.export(BUSYBOX):
            file.write(piece)
    await client.images.delete(name=BUSYBOX, sync=True)
    assert await blobs(client) == 0
    assert await client.load(again) == [image]


async def test_loading_an_image_twice_leaves_no_task(client: Client) -> None:
    await client.load(images())
    before = asyncio.all_tasks()
    await client.load(images())
    left = asyncio.all_tasks() - before  # these references keep the collector away
    await until(lambda: all(task.done() for task in left))


async def test_a_failed_load_leaves_nothing(client: Client, tmp_path: Path) -> None:
    """A layer that is not what its digest says is found by containerd, after the layers before it are there."""
    archive = Archive()
    layers = [archive.layer(lambda tar, n=n: add_file(tar, f"file-{n}", os.urandom(5000))) for n in range(3)]  # type: ignore[misc]
    archive.image("knarr.dev/bad:1", layers)
    path = tmp_path / "bad.tar"
    archive.write(path)
    with tarfile.open(path) as tar:
        place = tar.getmember(f"blobs/{layers[2][0]['digest']}".replace(":", "/")).offset_data
    with path.open("r+b") as file:
        file.seek(place + 2000)
        file.write(b"changed")
    with pytest.raises(Error):
        await client.load(path)
    assert await blobs(client) == 0 and not (await client.images.list()).images
    assert not [each async for answer in client.snapshots.list(snapshotter=client.snapshotter) for each in answer.info]
    with pytest.raises(ArchiveError, match="not an image archive"):
        await client.load(__file__)


async def test_a_full_disk_is_named_and_nothing_remains(tmp_path: Path) -> None:
    archive = Archive()
    archive.image("knarr.dev/large:1", [archive.layer(lambda tar: add_file(tar, "file", os.urandom(60 << 20)))])
    path, disk = tmp_path / "large.tar", tmp_path / "disk"
    archive.write(path)
    disk.mkdir()
    mounts.mount("tmpfs", str(disk), "tmpfs", data="size=40m")
    try:
        async with own_containerd(disk):
            store = store_of(config_for(disk))
            before = await store.present()
            for _ in range(5):  # the error races with the next write
                with pytest.raises(AgentError, match="the disk of containerd is full; nothing was loaded"):
                    await store.load(path)
            assert await store.present() == before
            free = os.statvfs(disk)
            assert free.f_bavail * free.f_frsize > 20 << 20
            await store.close()
    finally:
        mounts.unmount_below(disk)


def saved(path: Path, layers: int = 4) -> None:
    """An archive as Docker 20.10 saves it, with 3 MB in each layer."""
    diff_ids, files = [], dict[str, bytes]()
    for number in range(layers):
        raw = io.BytesIO()
        with tarfile.open(fileobj=raw, mode="w") as layer:
            for each in range(3):
                add_file(layer, f"{number}/{each}", os.urandom(1 << 20))
        files[f"{number}/layer.tar"] = raw.getvalue()
        diff_ids.append(f"sha256:{hashlib.sha256(raw.getvalue()).hexdigest()}")
    config = {
        "architecture": host_architectures()[0],
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    }
    image = {"Config": "config.json", "RepoTags": ["example.com/large:1"], "Layers": list(files)}
    files |= {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps([image]).encode()}
    with tarfile.open(path, "w") as tar:
        for name, data in files.items():
            add_file(tar, name, data)


async def test_an_archive_of_docker_20_loads_with_all_layers(client: Client, tmp_path: Path) -> None:
    saved(tmp_path / "saved.tar")
    [image] = await client.load(tmp_path / "saved.tar")
    snapshots = [each async for part in client.snapshots.list(snapshotter=client.snapshotter) for each in part.info]
    assert image.name == "example.com/large:1"
    assert len(snapshots) == 4 and image.chain in {each.name for each in snapshots}
