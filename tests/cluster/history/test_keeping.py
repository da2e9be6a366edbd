"""Goal: the history keeps what docs/guides/history.md says, for as long as it says, and never a Secret's value in
plain text. A full disk fails no write. Method: servers in this process, whose files are searched."""

import base64
import os
import re
import subprocess
from compression import zstd
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.apiserver.history.eraser import Eraser
from knarr.apiserver.history.options import PATH
from knarr.testing.cluster import Cluster

from tests.support.history_server import ADMIN, HistoryServer, history_server
from tests.support.own_process import in_own_process
from tests.support.polling import eventually

MAPS, SECRETS = (f"/api/v1/namespaces/default/{plural}" for plural in ("configmaps", "secrets"))
WORD = b"a password that nobody may find"
ENCODED = base64.b64encode(WORD).decode()


def contents(directory: Path) -> bytes:
    """All files of a history or a store, as they are and decompressed."""
    parts = []
    for path in directory.iterdir():
        data = b""
        with suppress(FileNotFoundError):  # The server has just replaced it.
            data = path.read_bytes()
        parts.append(data)
        for frame in (data[magic.start() :] for magic in re.finditer(re.escape(b"\x28\xb5\x2f\xfd"), data)):
            with suppress(zstd.ZstdError):  # The magic number can occur by chance.
                parts.append(zstd.ZstdDecompressor().decompress(frame))
    return b"".join(parts)


def put(api, path: str, name: str, value: str = "") -> None:
    api.ok("POST", path, {"metadata": {"name": name, "annotations": {"copy": value}}, "data": {"k": value}})


@pytest.mark.parametrize("encrypts", [True, False])
def test_the_files_have_no_secret_and_nothing_erased(tmp_path, encrypts):
    with history_server(tmp_path, encrypt_new=encrypts) as api:
        put(api, MAPS, "kept", "a value that is kept")
        put(api, MAPS, "erased", "a value that is erased")
        put(api, SECRETS, "s", ENCODED)
        for path in (f"{SECRETS}/s", f"{MAPS}/erased"):
            api.ok("DELETE", path)
        api.ok("DELETE", f"{PATH}?resource=configmaps&namespace=default&name=erased")
        deletion, _ = api.changes(resource="secrets", name="s", secrets="true")
        assert deletion["valuesLost"] != encrypts and (ENCODED in str(deletion)) == encrypts
        for folder in ("history", "store"):
            assert set(re.findall(b"that is (kept|erased)", contents(tmp_path / folder))) == {b"kept"}
    files = contents(tmp_path / "history")
    assert b"that is kept" in files and WORD not in files and ENCODED.encode() not in files


@pytest.mark.parametrize("place", ["replaced/history-1", "replaced/1/history", "store.old/history"])
def test_erasing_reaches_a_history_that_was_set_aside_and_names_the_old_store(tmp_path, place):
    with history_server(tmp_path) as api:
        put(api, MAPS, "kept", "a value that is kept")
        put(api, MAPS, "erased", "a value that is erased")
    old_store = tmp_path / ("store.old" if place.startswith("store.old") else "replaced/1/store")
    old_store.parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / "store").move(old_store)
    (tmp_path / "history").move(tmp_path / place)
    erase = f"{PATH}?resource=configmaps&namespace=default&name="
    with history_server(tmp_path) as api:
        assert api.call("DELETE", f"{erase}mistyped")[0] == 404
        [master] = api.ok("DELETE", f"{erase}erased")["masters"]
    assert (master["problem"], master["oldStores"]) == ("", [str(old_store)])
    assert set(re.findall(b"that is (kept|erased)", contents(tmp_path / place))) == {b"kept"}


def test_an_erasure_that_was_cut_off_is_finished_at_the_next_start(tmp_path, monkeypatch):
    with monkeypatch.context() as patch, history_server(tmp_path) as api:
        patch.setattr(Eraser, "finish", Mock(side_effect=OSError("the disk is full")))
        put(api, MAPS, "erased", "a value that is erased")
        api.ok("DELETE", f"{MAPS}/erased")
        [master] = api.ok("DELETE", f"{PATH}?resource=configmaps&namespace=default&name=erased")["masters"]
        assert master["problem"] == "the disk is full" and b"that is erased" in contents(tmp_path / "store")
    with history_server(tmp_path):
        eventually((tmp_path / "history/erased").exists)
    assert b"that is erased" not in contents(tmp_path / "store")


def test_a_rotation_of_the_key_reaches_a_history_that_was_set_aside(tmp_path):
    with history_server(tmp_path, encrypt_new=True) as api:
        put(api, SECRETS, "s", ENCODED)
        api.server.apply_settings({"disable": ["history"]})
        [aside] = tmp_path.glob("replaced/history-*")
        files = set(aside.iterdir())
        api.ok("POST", "/knarr/v1/encryption/rotate")
        eventually(lambda: api.ok("GET", "/knarr/v1/encryption")["finished"])
        assert files.isdisjoint(aside.iterdir())
        aside.rename(tmp_path / "history")
        api.server.apply_settings({})
        assert [each["valuesLost"] for each in api.changes(resource="secrets", secrets="true")] == [True]


def test_a_rotation_of_the_key_makes_earlier_values_unreadable(tmp_path):
    with history_server(tmp_path, encrypt_new=True) as api:
        put(api, SECRETS, "s", ENCODED)
        api.ok("DELETE", f"{SECRETS}/s")
        api.ok("POST", "/knarr/v1/encryption/rotate")
        eventually(lambda: api.ok("GET", "/knarr/v1/encryption")["finished"])
        put(api, SECRETS, "later", "AAAA")
        later, *earlier = api.changes(resource="secrets", namespace="default", secrets="true")
        assert later["after"]["data"] == {"k": "AAAA"}
        assert [each["valuesLost"] for each in earlier] == [True, True] and ENCODED not in str(earlier)


def test_switching_it_off_sets_it_aside_and_on_again_begins_anew(tmp_path):
    with history_server(tmp_path) as api:
        put(api, MAPS, "before")
        api.server.apply_settings({"disable": ("history",)})
        put(api, MAPS, "meanwhile")
        assert not (tmp_path / "history").exists() and "knarr_history" not in api.ok("GET", "/metrics").decode()
        (first,) = api.ok("GET", f"{PATH}/status")["setAside"]
        code, status = api.call("GET", PATH)
        assert code == 400 and "history is off in this cluster" in status["message"]
        assert status["details"]["causes"] == [{"reason": "HistoryOff"}]
        api.server.apply_settings({})
        put(api, MAPS, "after")
        assert [each["name"] for each in api.changes(resource="configmaps", namespace="default")] == ["after"]
    with history_server(tmp_path, settings={"disable": ("history",)}):  # as on a master that was away
        assert not (tmp_path / "history").exists()
    assert len(list((tmp_path / "replaced").iterdir())) == 2
    Path(first).rename(tmp_path / "history")
    with history_server(tmp_path) as api:
        assert "before" in [each["name"] for each in api.changes(resource="configmaps", namespace="default")]


@pytest.fixture
def small_disk(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("mounting a file system needs root")
    path = tmp_path / "history"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", path], check=True)


def test_a_full_disk_leaves_a_gap_and_fails_no_write(tmp_path, small_disk):
    def write_until(is_done) -> None:
        def check() -> bool:
            body = {"metadata": {"generateName": "m"}, "data": {"k": os.urandom(200_000).hex()}}
            api.ok("POST", MAPS, body)
            api.page(limit="1")
            return is_done(api.ok("GET", f"{PATH}/status"))

        eventually(check)

    with history_server(tmp_path) as api:
        put(api, MAPS, "before")
        revision = api.changes(resource="configmaps", name="before")[0]["revision"]
        with pytest.raises(OSError, match="No space"):
            (small_disk / "filler").write_bytes(bytes(8 << 20))
        write_until(lambda status: status["problem"] and status["gaps"])
        assert "\nknarr_history_writable 0\n" in api.ok("GET", "/metrics").decode()
        (small_disk / "filler").unlink()
        write_until(lambda status: not status["problem"])
        put(api, MAPS, "after")
        page = api.page(resource="configmaps", name="after")
        assert page["changes"] and page["gaps"]
        headers = api.server.gateway.call(ADMIN, "GET", f"{PATH}/at/{revision}{MAPS}/before")[3]
        assert "gap" in headers["warning"]


@in_own_process
def test_details_expire_after_two_days_and_edits_after_ninety():
    with Cluster(controllers=()) as cluster:
        api = HistoryServer(cluster._server)

        def recorded() -> list[str]:
            return [each["class"] for each in api.changes(resource="namespaces", name="a", include="all")]

        api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "a"}})
        api.ok("PATCH", "/api/v1/namespaces/a/status", {"status": {"conditions": [{"type": "A", "status": "True"}]}})
        for days, expected in ((1, ["status", "edit"]), (3, ["edit"]), (80, ["edit"]), (10, [])):
            cluster.advance(days=days)
            eventually(lambda expected=expected: recorded() == expected)
