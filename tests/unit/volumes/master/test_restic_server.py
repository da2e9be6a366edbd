"""Goal: a node can add to its repository, but destroy nothing, and a full disk or a second password is refused.
Method: HTTP requests to the master's REST server, over a directory."""

import asyncio
import base64
import shutil
from pathlib import Path

import pytest
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
from knarr.volumes.master.agents import Channel
from knarr.volumes.master.password import PASSWORD_FILE
from knarr.volumes.master.rest_server import RestServer
from knarr.volumes.master.storage import DirectoryStorage, TargetFull
from knarr.volumes.master.target import ID_FILE, open_target

OLD, NEW = "a" * 64, "b" * 64


class Recorder:
    def __init__(self) -> None:
        self.written = b""

    def write(self, data: bytes) -> None:
        self.written += data

    async def drain(self) -> None:
        pass


async def status_of(server: RestServer, method: str, path: str, body: bytes = b"", token: str = "secret") -> int:
    login = base64.b64encode(f"knarr:{token}".encode()).decode()
    reader, writer = asyncio.StreamReader(), Recorder()
    head = f"{method} {path} HTTP/1.1\r\nAuthorization: Basic {login}\r\nContent-Length: {len(body)}\r\n\r\n"
    reader.feed_data(head.encode() + body)
    reader.feed_eof()
    await server.serve(Channel(reader, writer))
    return int(writer.written.split()[1])


def files_in(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.fixture
def server(tmp_path: Path) -> RestServer:
    storage = DirectoryStorage(tmp_path, Path("/proc"))
    for key in ("config", f"data/aa/{OLD}", f"snapshots/{OLD}", f"locks/{OLD}", "../other/config"):
        storage.write(f"shop/data/{key}", b"old")
    return RestServer(storage, "shop/data", "append", "secret")


async def test_a_node_can_neither_change_nor_delete_what_is_there(server: RestServer, tmp_path: Path) -> None:
    before = files_in(tmp_path)
    for path in ("/config", f"/data/{OLD}", f"/snapshots/{OLD}", f"/locks/{OLD}"):
        assert await status_of(server, "DELETE", path) == 403
        await status_of(server, "POST", path, b"new")
    assert await status_of(server, "POST", f"/keys/{NEW}", b"new") == 403
    assert await status_of(server, "GET", "/../other/config") == 404
    assert await status_of(server, "GET", "/config", token="guessed") == 403
    server.commit(OLD[:8])
    server.remove_locks()
    assert files_in(tmp_path) == before


async def test_a_snapshot_is_stored_only_by_its_commit(server: RestServer, tmp_path: Path) -> None:
    assert await status_of(server, "POST", f"/snapshots/{NEW}", b"new") == 200
    assert await status_of(server, "GET", f"/snapshots/{NEW}") == 200
    assert not (stored := tmp_path / "shop/data/snapshots" / NEW).exists()
    assert server.commit(NEW[:8]) == NEW and stored.read_bytes() == b"new"


async def test_a_full_disk_refuses_data_while_locks_still_fit(
    server: RestServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = shutil.disk_usage("/")._replace(total=1 << 30, free=1 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    assert await status_of(server, "POST", f"/locks/{NEW}", b"new") == 200
    with pytest.raises(TargetFull, match="no space left"):
        await status_of(server, "POST", f"/data/{NEW}", b"new")


def test_a_target_with_backups_never_gets_a_new_password(tmp_path: Path) -> None:
    def config(name: str) -> Config:
        (tmp_path / name).mkdir(exist_ok=True)
        return Config(str(tmp_path / name), name, "127.0.0.1", volume_backup_dir=str(tmp_path / "target"))

    assert open_target(config("first"), create=False) is None
    first = open_target(config("first"), create=True)
    second = open_target(config("second"), create=True)
    assert (first.id, first.password) == (second.id, second.password)
    first.storage.write("shop/data/config", b"")
    for name in (ID_FILE, PASSWORD_FILE):
        (tmp_path / "target" / name).unlink()
    with pytest.raises(Refusal, match="password of the backups is unknown") as refused:
        open_target(config("third"), create=True)
    assert "volume-backup-dir" in refused.value.hint
    assert not (tmp_path / "target" / ID_FILE).exists(), "it may be the wrong directory"
