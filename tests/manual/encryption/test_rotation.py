"""Goal: whole clusters keep their Secrets encrypted and readable through joins, rotations under load, crashes,
recovery and moves between the stores. Method: hollow masters, used with the commands. Run by `tests/manual.sh
encryption`."""

import base64
import itertools
import json
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster.backup.test_old_stores import load_keys, master_in, unpack
from tests.cluster.encryption.files import holders
from tests.cluster.encryption.test_commands import LOGIN, STORED, WORD
from tests.cluster.hosts.test_masters import Group
from tests.compatibility.old_stores.dump import get
from tests.support.clusters import KNARR, Cluster, Done, eventually, free_port, run
from tests.support.etcds import Etcd, etcd

SECRETS = "/api/v1/namespaces/default/secrets"
VALUE = base64.b64encode(b"a password that nobody may find").decode()


def knarr(master: Cluster, *words: str | Path, code: int = 0) -> Done:
    done = run(KNARR, *words, "--data-dir", master.data_dir)
    assert done.code == code, done
    return done


def status(master: Cluster) -> dict:
    return json.loads(run(KNARR, "secrets", "status", "-o", "json", "--data-dir", master.data_dir).out)


def create(master: Cluster, name: str) -> int:
    return master.http("POST", SECRETS, {"metadata": {"name": name}, "data": {"word": VALUE}})[0]


def check(master: Cluster, names: list[str]) -> None:
    found = {each["metadata"]["name"]: each["data"] for each in get(master, SECRETS)["items"]}
    assert found == {name: {"word": VALUE} for name in names}
    assert status(master)["secrets"] | {"currentKey": 0} == {"currentKey": 0, "olderKeys": 0, "plain": 0}


def crash(master: Cluster) -> None:
    for role in master.status()["roles"].values():
        os.kill(role["pid"], signal.SIGKILL)


@contextmanager
def writing(master: Cluster, names: list[str]) -> Iterator[None]:
    """Create Secrets meanwhile. Every request must succeed."""
    stop, codes = threading.Event(), set()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not stop.is_set(), range(len(names), 5000)):
            codes.add(create(master, f"s{number}"))
            names.append(f"s{number}")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert codes == {201}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Etcd]:
    with etcd(tmp_path / "etcd-server") as made:
        yield made


@pytest.fixture
def group(tmp_path: Path, server: Etcd) -> Iterator[Group]:
    yield Group(tmp_path, free_port("127.0.0.1"), {})
    for file in tmp_path.glob("*/config.json"):
        run(KNARR, "reset", "--yes", "--data-dir", file.parent)


@pytest.mark.parametrize("store", ["embedded", "etcd"])
def test_three_masters(store: str, group: Group, server: Etcd, tmp_path: Path) -> None:
    first, second, third = masters = [group.of(name) for name in ("m1", "m2", "m3")]
    flags = ("--node-name", "m1", "--node-ip", first.address, "--port", str(first.port), "--runtime", "hollow")
    group.told = json.loads(knarr(first, "init", "-o", "json", *flags, *(server.flags if store == "etcd" else ())).out)
    names = ["s0"]
    assert create(first, "s0") == 201
    for name, more in (("m2", ("--encryption-provider-config", str(tmp_path / "m2-keys.yaml"))), ("m3", ())):
        done = group.join(name, "--master", *more, token="master_token")
        assert done.code == 0, done.err
    assert not list(second.data_dir.rglob("encryption-config.yaml"))
    eventually(lambda: [each["voter"] for each in first.status()["members"]] == [True] * 3)
    with writing(third, names):
        knarr(second, "secrets", "rotate")
    for master in masters:
        check(master, names)

    eventually(lambda: len(first.json("get", "nodes", "-l", "node-role.kubernetes.io/control-plane")["items"]) == 3)
    old = status(first)["key"]
    crash(third)
    assert "master m3 is down" in knarr(second, "secrets", "rotate", code=1).err
    new = status(first)["key"]
    for master in (first, second):  # they forget the old entries, so the third needs a snapshot
        crash(master)
        knarr(master, "up", "--detach")
    knarr(third, "up", "--detach")
    eventually(lambda: status(third)["finished"])
    assert status(third)["key"] == new != old
    check(third, names)
    for value in (VALUE.encode(), f"v1:{old}:".encode()):
        assert [holders(master.data_dir, value) for master in masters] == [[], [], []]
    assert holders(server.folder, VALUE.encode()) == []

    if store == "embedded":
        crash(first)
        crash(second)
        knarr(third, "recover", "--force-new-cluster")
        knarr(third, "secrets", "rotate")
        check(third, names)
        (key_file := third.data_dir / "pki" / "encryption-config.yaml").unlink()
        eventually(key_file.exists)
        check(third, names)


def test_an_old_cluster_on_etcd_is_encrypted_and_moves(server: Etcd, group: Group, tmp_path: Path) -> None:
    unpack("0.2", tmp_path, "etcd")
    load_keys(server, tmp_path / "etcd-keys.json")
    master = master_in(tmp_path / "etcd")
    knarr(master, "up", "--detach", "--port", str(master.port), *server.flags)
    knarr(master, "upgrade", "finish")
    knarr(master, "keys", "rotate", "--pause")
    assert "finish `knarr keys rotate` first" in knarr(master, "secrets", "enable", code=1).err
    knarr(master, "keys", "rotate")
    (backup := master.data_dir / "backups" / "older.tar").parent.mkdir(exist_ok=True)
    backup.touch()
    assert f"in plain form: {backup} on node-1" in knarr(master, "secrets", "enable", code=1).err
    backup.unlink()
    assert "etcd is compacted" in knarr(master, "secrets", "enable").err
    assert "etcd-server/m0/member/snap/db" in holders(tmp_path, STORED)
    assert server.ctl("defrag").code == 0
    assert {Path(each).suffix for each in holders(server.folder, STORED)} == {".wal"}  # as the manual says

    knarr(master, "keys", "retire", "--grace", "0s")

    inward = ("--from", server.url, "--to", master.data_dir)
    outward = ("--from", master.data_dir, "--to", server.url, *server.files, "--store-prefix", "/again")
    for move in (inward, outward):
        knarr(master, "down")
        done = run(KNARR, "store", "copy", *move)
        assert done.code == 0, done.err
        knarr(master, "up", "--detach")
        assert "warning" not in knarr(master, "secrets", "rotate").out
        assert get(master, LOGIN)["data"] == {"word": WORD.decode()}
        assert holders(master.data_dir, STORED) == []
