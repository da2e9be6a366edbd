"""Goal: a directory and a bucket behave alike under restic's protocol, and their failures reach the user as such.
Method: sends requests to the real server. The bucket is in memory, and restic is a stand-in on loopback."""

import asyncio
import json
import os
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.restic import Restic, ResticError
from knarr.volumes.master import repository, rest_server
from knarr.volumes.master.rest_server import RepositoryDamaged, RestServer
from knarr.volumes.master.storage import DirectoryStorage, open_storage
from knarr.volumes.master.target import open_target

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.cluster.memory_bucket import MemoryBucket
from tests.unit.volumes.master.world import CLAIM, channel_with, rest_request

A = "a" * 64
B = "b" * 64


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=1 << 39))
    (tmp_path / "target").mkdir()
    return Config(str(tmp_path), "master", "127.0.0.1", volume_backup_dir=str(tmp_path / "target"))


@pytest.fixture(params=["directory", "bucket"])
def storage(request, config, monkeypatch):
    if request.param == "directory":
        return open_storage(config, config.volume_backup_dir)
    MemoryBucket(monkeypatch)
    return open_storage(config, "s3://bucket/prefix")


async def ask(server, method, path, body=b"", header=""):
    """The status and the body; for HEAD, the length."""
    channel = channel_with(rest_request(method, path, "t", body, header))
    await server.serve(channel)
    channel.writer.close()
    head, _, content = (await channel.writer.reader.read()).partition(b"\r\n\r\n")
    return int(head.split()[1]), int(head.split()[-1]) if method == "HEAD" else content


@on_jumping_clock
async def test_the_masters_restic_can_write_read_list_and_delete(storage):
    server = RestServer(storage, CLAIM, "all", "t")
    for method, path, body, header, expected in [
        ("POST", "/?create=true", b"", "", (200, b"")),
        ("HEAD", "/config", b"", "", (404, 0)),
        ("GET", f"/index/{A}", b"", "", (404, b"")),
        ("HEAD", f"/data/{A}", b"", "", (404, 0)),
        *[("POST", "/config", b"one", "", (code, b"")) for code in (200, 403)],
        *[("POST", f"/data/{A}", b"0123456789", "", (200, b""))] * 2,
        ("POST", f"/data/{A}", b"shorter", "", (403, b"")),
        ("POST", f"/snapshots/{B}", b"s", "", (200, b"")),
        ("HEAD", f"/data/{A}", b"", "", (200, 10)),
        ("GET", "/config", b"", "", (200, b"one")),
        ("GET", f"/data/{A}", b"", "Range: bytes=2-4\r\n", (206, b"234")),
        ("GET", f"/data/{A}", b"", "Range: bytes=8-\r\n", (206, b"89")),
        ("GET", "/data/", b"", "", (200, json.dumps([{"name": A, "size": 10}]).encode())),
        ("DELETE", "/data/", b"", "", (405, b"")),
    ]:
        assert await ask(server, method, path, body, header) == expected, (method, path)
    assert (storage.directories(""), storage.directories(CLAIM)) == (["shop"], ["data", "snapshots"])
    assert storage.read(f"{CLAIM}/data/aa/{A}") == b"0123456789"
    with pytest.raises(RepositoryDamaged, match="is too short"):
        await ask(server, "GET", f"/data/{A}", header="Range: bytes=5-10\r\n")
    assert await ask(server, "DELETE", f"/data/{A}") == (200, b"")
    with pytest.raises(RepositoryDamaged, match="is missing"):
        await ask(server, "GET", f"/data/{A}")
    for content in (b"first", b"second"):
        storage.create("password", content)
    assert (storage.read("password"), storage.directories("missing")) == (b"first", [])


@on_jumping_clock
async def test_a_node_has_limits_and_sees_its_own_snapshots(config, monkeypatch):
    storage = open_storage(config, config.volume_backup_dir)
    reading = RestServer(storage, CLAIM, "read", "t")
    server = RestServer(storage, CLAIM, "append", "t")
    for limit in ("HELD_SNAPSHOTS_MAX", "SNAPSHOT_BYTES_MAX", "BODY_BYTES_MAX"):
        monkeypatch.setattr(rest_server, limit, 5 if limit == "BODY_BYTES_MAX" else 1)
    assert await ask(reading, "POST", f"/locks/{A}") == await ask(server, "POST", "/?create=true") == (403, b"")
    assert await ask(server, "POST", f"/data/{A}", b"123456") == (403, b"")
    assert [
        (await ask(server, "POST", f"/snapshots/{name}", body))[0] for name, body in ((A, b"12"), (A, b"1"), (B, b"1"))
    ] == [403, 200, 403]
    assert json.loads((await ask(server, "GET", "/snapshots/"))[1]) == [{"name": A, "size": 1}]
    assert (await ask(server, "HEAD", f"/snapshots/{A}"), await ask(server, "GET", "/locks/")) == (
        (200, 1),
        (200, b"[]"),
    )
    with pytest.raises(Refusal, match="did not send its snapshot bb"):
        server.commit("bb")
    assert await ask(server, "POST", f"/locks/{A}") == await ask(server, "DELETE", f"/locks/{A}") == (200, b"")
    storage.write(f"{CLAIM}/locks/{A}", b"of another restic")
    server.remove_locks()
    assert list(storage.sizes(CLAIM)) == [A]
    os.rename(config.volume_backup_dir, f"{config.volume_backup_dir}.unmounted")
    with pytest.raises(Refusal, match="has disappeared"):
        server.commit("aa")


def test_a_directory_hides_unfinished_files_and_removes_old_ones(tmp_path):
    storage = DirectoryStorage(tmp_path, tmp_path)
    for name in (".fresh", ".old", "file"):
        (tmp_path / name).touch()
        if name != ".fresh":
            os.utime(tmp_path / name, (0, 0))
    assert (storage.sizes(""), sorted(os.listdir(tmp_path))) == ({"file": 0}, [".fresh", "file"])
    with pytest.raises(Refusal, match="Not a directory"):
        storage.read("file/below")


@pytest.mark.parametrize("errors", [["501 Not Implemented"], ["400 Bad Request", "501 Not Implemented"]])
def test_a_bucket_without_conditional_writes_gets_its_password_once(config, monkeypatch, errors):
    MemoryBucket(monkeypatch).errors["put"] = [f"status code: {each}" for each in errors]
    storage = open_storage(config, "s3://bucket/prefix")
    for password in (b"first", b"second"):
        storage.create("restic.password", password)
    assert storage.read("restic.password") == b"first"


def test_a_missing_bucket_is_no_empty_target_and_an_emptied_one_is_no_missing_disk(config, monkeypatch):
    bucket = MemoryBucket(monkeypatch)
    (file := config.paths.data_dir / "password").write_text("the owner's")
    config = replace(config, volume_backup_dir="s3://bucket", volume_backup_password_file=str(file))
    first = open_target(config, True)
    bucket.errors["list_with_delimiter"] = ["status code: 404 Not Found <Code>NoSuchBucket</Code>"]
    with pytest.raises(Refusal, match="NoSuchBucket"):
        open_target(config, False)
    first.storage.remove("knarr.id")
    second = open_target(config, True)
    assert second.password == first.password and second.id != first.id


@pytest.mark.parametrize(
    ("path", "failure", "error"),
    [
        ("/locks/", "", ""),
        (f"/data/{A}", "", f"shop/data is damaged: its file data/aa/{A} is missing"),
        ("/locks/", "wrong password or no key found", "restic.password is wrong for"),
        ("/locks/", "restic snapshots was killed by signal 9", "^restic snapshots was killed"),
        ("/locks/", "bad index", "shop/data is damaged: bad index"),
    ],
)
async def test_restic_is_ended_by_damage_and_leaves_no_lock(config, monkeypatch, path, failure, error):
    ended = []

    async def output(program, *_):
        reader, writer = await asyncio.open_connection("127.0.0.1", program.port)
        try:
            writer.write(rest_request("POST", f"/locks/{B}", program.token) + rest_request("GET", path, program.token))
            writer.write_eof()
            if B.encode() not in await reader.read():
                await asyncio.Event().wait()  # restic would retry for a long time.
            if failure:
                raise ResticError(failure)
            return json.dumps([{"id": str(day), "time": f"2026-01-0{day}T00:00:00Z"} for day in (2, 1)])
        finally:
            writer.close()
            ended.append(True)

    monkeypatch.setattr(Restic, "output", output)
    target = open_target(config, True)
    listing = repository.Repository(config, target, CLAIM).snapshots()
    if error:
        with pytest.raises(Refusal, match=error):
            await listing
    else:
        assert [each.id for each in await listing] == ["1", "2"]
    assert (ended, target.storage.sizes(CLAIM)) == ([True], {})
