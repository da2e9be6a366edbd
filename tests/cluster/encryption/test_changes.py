"""Goal: enabling and rotating lose nothing and leave no old value, whatever dies or is down meanwhile. Method: real
stores without API servers (members.py), whose files are searched."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr import _core
from knarr.apiserver import store_copies
from knarr.apiserver.encryption import manager
from knarr.cluster.backup import snapshots
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import lock_directory
from knarr.errors import Conflict, OpenError
from knarr.files import encryption_file

from tests.cluster.encryption.files import holders
from tests.cluster.encryption.members import Member
from tests.support.clusters import ROOT, eventually, free_port, run

PLAIN = b"a plain password"
SECRETS = {f"default/s{number}": PLAIN + b" %d" % number for number in range(100)}


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_copies, "COMPACTION_GRACE_SECONDS", 0)
    monkeypatch.setattr(manager, "_BUSY_SECONDS", 0.05)


def fill(member: Member) -> None:
    for name, value in (*SECRETS.items(), ("default/deleted", PLAIN), ("default/deleted", None)):
        member.put(name, value)


def encrypted_with(key: str) -> bytes:
    return f"k8s:enc:aesgcm:v1:{key}:".encode()


def test_kill_9_after_every_step_loses_nothing(tmp_path: Path) -> None:
    member = Member(tmp_path / "data").open()
    fill(member)
    member.store.save(tmp_path / "saved")
    member.put("default/s0", SECRETS["default/s0"])
    member.stop()
    assert [Path(each).suffix for each in holders(member.directory, PLAIN)] == [".seg", ".snap"]
    key, old = "", PLAIN
    for change in ("enable", "rotate"):
        command = (sys.executable, "-m", "tests.cluster.encryption.members", member.directory, change, key)
        done = run(*command, PYTHONPATH=str(ROOT))
        assert done.code == 0, done.err
        steps = (tmp_path / f"{change}.steps").read_text()
        for step in ("encryption-config.yaml", "encryption-key.id", "'keyring'", "rewrite", "'rewritten'", "purge"):
            assert step in steps
        found = member.open().manager.status()
        assert member.secrets() == SECRETS
        member.stop()
        assert found["secrets"] == {"currentKey": len(SECRETS), "olderKeys": 0, "plain": 0}
        assert found["key"] == member.file.load()[0].id != key
        assert holders(member.directory, old) == []
        key, old = found["key"], encrypted_with(found["key"])


@pytest.fixture
def group(tmp_path: Path) -> Iterator[list[Member]]:
    """Three masters with data of release 0.2."""
    port = free_port("127.0.0.1")
    founder = Member(tmp_path / "m0", f"127.0.0.1:{port}").start(4)
    founder.store.raise_level()
    founder.stop()
    members = [founder.start()]
    try:
        for number in (1, 2):
            name, address = f"m{number}", f"127.0.0.1:{port + number}"
            members.append(Member(tmp_path / name, address, members[0].store.add_member(name, address)).start())
        eventually(lambda: all(each["voter"] for each in members[0].store.members()[1]))
        yield members
    finally:
        for member in members:
            member.stop()


def test_a_master_that_was_down_catches_up(group: list[Member]) -> None:
    first, second, third = group
    fill(first)
    with pytest.raises(Conflict, match="`knarr upgrade finish`"):
        second.manager.enable()
    eventually(lambda: {each["level"] for each in second.store.members()[1]} == {_core.FEATURE_LEVEL})
    eventually(lambda: second.store.standing()["serves"])
    second.store.finish_upgrade()
    assert second.manager.enable()
    old = second.finished()["key"]
    assert [holders(each.directory, PLAIN) for each in group] == [[], [], []]

    third.stop()
    eventually(lambda: first.store.standing()["serves"] and first.manager.status())
    assert first.manager.rotate()

    def waits_only_for_third() -> bool:
        masters = first.manager.status()["masters"]
        return [(each["name"], each["down"]) for each in masters if each["pending"]] == [("m2", True)]

    eventually(waits_only_for_third)
    assert not second.manager.rotate()
    first.put("default/late", b"written meanwhile")
    third.start()
    new = third.finished()["key"]
    assert third.secrets() == SECRETS | {"default/late": b"written meanwhile"}
    for each in group:
        assert [key.id for key in each.file.load()] == [new, old]
        assert holders(each.directory, encrypted_with(old)) == []  # so the new key is not there for the old one either


def test_enabling_finds_what_backups_leave_and_waits_for_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths, attempts, locked = Paths(tmp_path), [], store_copies.pausing_backups
    monkeypatch.setattr(store_copies, "pausing_backups", lambda path: attempts.append(path) or locked(path))
    draft, scratch = snapshots.temp_path_of(paths.backups / "killed.tar"), paths.snapshot_scratch
    draft.parent.mkdir()
    scratch.mkdir(parents=True)
    member = Member(tmp_path).start()
    try:
        fill(member)
        with lock_directory(scratch):
            assert member.manager.enable()
            eventually(lambda: len(attempts) > 1, step=0.01)
            assert not member.manager.status()["finished"]
            for path in (draft, scratch / "data"):
                path.write_bytes(PLAIN)
        assert member.finished()["masters"][0]["plainCopies"] == [str(draft)]
        assert holders(tmp_path, PLAIN) == ["backups/.killed.tar.part"]
    finally:
        member.stop()


def test_enabling_is_rejected_while_masters_may_have_different_keys(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    try:
        fill(member)
        member.manager._is_rotating_keys = lambda: True
        with pytest.raises(Conflict, match="keys are being replaced"):
            member.manager.enable()
        assert not member.manager.status()["enabled"] and not member.file.path.exists()
    finally:
        member.stop()


def test_a_running_master_writes_a_lost_key_file_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager, "_IDLE_SECONDS", 0.05)
    member = Member(tmp_path).start()
    try:
        fill(member)
        for change in (member.manager.enable, member.manager.rotate):
            assert change()
            member.finished()
        both_keys = member.file.path.read_bytes()
        member.file.path.unlink()
        eventually(member.file.path.exists, step=0.01)
        assert member.file.path.read_bytes() == both_keys
        member.manager.stop()
        member.file.path.unlink()  # too late for the next round
    finally:
        member.stop()
    try:
        assert member.open().secrets() == SECRETS
    finally:
        member.stop()


def test_a_key_file_is_written_to_another_disk_only_when_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager, "_IDLE_SECONDS", 0.05)
    monkeypatch.setattr(encryption_file, "_device_of", lambda path: int(path.exists()))  # It goes with its mount.
    member = Member(tmp_path).start()
    try:
        fill(member)
        assert member.manager.enable()
        member.finished()
        member.file.path.unlink()
        eventually(lambda: "is missing" in member.manager.status()["masters"][0]["problem"], step=0.01)
        (member.pki / "encryption-key.id").unlink()
        eventually(lambda: not member.manager.status()["masters"][0]["problem"], step=0.01)
    finally:
        member.stop()
    try:
        assert member.open().secrets() == SECRETS
    finally:
        member.stop()


def test_the_store_itself_reveals_a_missing_key(tmp_path: Path) -> None:
    member = Member(tmp_path).start()
    fill(member)
    assert member.manager.enable()
    key = member.finished()["key"]
    member.stop()
    for file in member.pki.glob("encryption-*"):
        file.unlink()
    with pytest.raises(OpenError, match=f"encrypted with key {key}, but .* is missing"):
        member.open()
    _core.Store.open(member.options.store_dir).close()  # it was released
