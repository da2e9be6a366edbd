"""Goal: the bin keeps a deleted volume whole until its time is over, and each change of a volume's directory can be
repeated after a crash. Method: real directories, clocks that the test sets, and a crash at each system call that
changes the disk."""

import itertools
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.kits import tree
from knarr.volumes.disk.local_volumes import Lineage, LocalVolumes, Record, VolumeUnavailable
from knarr.volumes.node.bin_keeper import CLOCK_DOUBT_SECONDS, BinKeeper

DAY = 86400.0


def create(local: LocalVolumes, name: str, claim: str = "ns/data", content: bytes = b"rows", size: str = "") -> Path:
    directory = local.open(local.directory / name, Record(claim=claim, size=size), was_created=False)
    (directory / "file").write_bytes(content)
    return directory


def discard(local: LocalVolumes, claim: str = "ns/data", content: bytes = b"rows", age_days: float = 0) -> str:
    """Create a volume and delete it some days ago. Returns the id of its entry."""
    name = f"pvc-{os.urandom(4).hex()}"
    create(local, name, claim, content)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("knarr.volumes.disk.bin.time", Mock(wraps=time, time=lambda: time.time() - age_days * DAY))
        local.remove(name, to_bin=True)
    return next(entry.id for entry in local.bin.entries() if entry.record.get("volume") == name)


def binned(local: LocalVolumes) -> list[str]:
    return [entry.claim for entry in local.bin.entries()]


@pytest.fixture
def local(tmp_path: Path) -> LocalVolumes:
    return LocalVolumes(tmp_path)


@pytest.mark.parametrize("claim", ["ns/data", "n" * 63 + "/" + "c" * 253, "", "a_b/../ü"])
def test_a_deleted_volume_is_kept_with_its_claim(local: LocalVolumes, claim: str) -> None:
    entry_id = discard(local, claim)
    [entry] = local.bin.entries()
    assert (entry.claim, entry.reason, (entry.path / "file").read_bytes()) == (claim, "deleted", b"rows")
    assert local.names() == [] and entry.path.parent == local.default / ".bin"
    assert local.purge(entry_id) and not any(entry.path.parent.iterdir())


def test_what_a_restore_replaced_is_not_offered_as_the_missing_directory(local, tmp_path):
    backup = discard(local)
    directory = create(local, "pvc-1", content=b"nearly empty")
    local.install(backup, "pvc-1", Record(claim="ns/data", installed_by="task"), "0000abcd")
    directory.rename(tmp_path / "moved")
    with pytest.raises(VolumeUnavailable, match=r"is missing.*move the directory back"):
        local.open(directory, Record(claim="ns/data"), was_created=True)
    (tmp_path / "moved").rename(directory)
    local.retire("pvc-1", "0000abce", "replaced")
    with pytest.raises(VolumeUnavailable, match="is in the bin as 0000abce"):
        local.open(directory, Record(claim="ns/data"), was_created=True)


def test_an_entry_without_its_record_is_still_known_by_its_name(local: LocalVolumes) -> None:
    entry_id = discard(local)
    (local.default / ".bin" / f"{entry_id}.json").write_text("[damaged")
    (local.default / ".bin" / "somebody's notes").touch()
    assert binned(local) == ["ns/data"]


def test_a_later_claim_of_the_same_name_starts_empty(local: LocalVolumes) -> None:
    discard(local)
    assert not any(local.open(local.default / "pvc-new", Record(claim="ns/data"), was_created=False).iterdir())


@pytest.mark.parametrize(("reason", "cure"), [("deleted", "data -n ns --from 0000abcd"), ("moved", "another node")])
def test_a_volume_that_the_api_still_has_is_not_created_again(local: LocalVolumes, reason, cure: str) -> None:
    directory = create(local, "pvc-1")
    local.retire("pvc-1", "0000abcd", reason)
    local.forget("pvc-1")
    with pytest.raises(VolumeUnavailable, match=f"in the bin as 0000abcd.*{cure}"):
        local.open(directory, Record(claim="ns/data"), was_created=False)
    assert not directory.exists()


def test_the_bin_of_an_earlier_volumes_dir_is_still_found(tmp_path: Path) -> None:
    for disk in ("old", "new"):
        (tmp_path / disk).mkdir()
        entry_id = discard(local := LocalVolumes(tmp_path / "data", tmp_path / disk), f"ns/{disk}")
    local = LocalVolumes(tmp_path / "data")
    assert sorted(binned(local)) == ["ns/new", "ns/old"]
    local.install(entry_id, "pvc-back", Record(claim="ns/new", installed_by="task"), "0000abcd")
    assert local.open(local.default / "pvc-back", Record(), was_created=True) == tmp_path / "new" / "pvc-back"


def test_a_second_deletion_of_an_entry_waits_for_the_first(local: LocalVolumes, monkeypatch) -> None:
    entry_id, has_begun, may_end, remove = discard(local), threading.Event(), threading.Event(), tree.remove
    monkeypatch.setattr(tree, "remove", lambda path: (has_begun.set(), may_end.wait(), remove(path)))
    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(local.purge, entry_id)
        has_begun.wait()
        second = pool.submit(local.purge, entry_id)
        create(local, "pvc-other")  # Other volumes do not wait.
        may_end.set()
    assert (first.result(), second.result()) == (True, False)


class Clocks:
    def __init__(self, local: LocalVolumes, retention: float = 3 * DAY) -> None:
        self.wall, self.steady, self.recorder = time.time(), 0.0, Mock()
        self._local = local
        self._keeper = BinKeeper(local, self.recorder, retention, lambda: self.wall, lambda: self.steady)

    async def after(self, seconds: float) -> list[str]:
        """Let time pass, and return what the bin then keeps."""
        self.wall += seconds
        self.steady += seconds
        await self._keeper.expire()
        return binned(self._local)

    def unprotected(self) -> list[str]:
        return [entry.claim for entry in self._keeper.unprotected(self._local.bin.entries())]


@pytest.mark.parametrize("jump", [0, DAY, -DAY])
async def test_an_entry_is_protected_for_an_hour_whatever_the_wall_clock_does(local: LocalVolumes, jump) -> None:
    discard(local)
    local.begin_copy("0000abcd", "ns/abandoned")
    clocks = Clocks(local)
    await clocks.after(0)
    clocks.wall += jump
    await clocks.after(3000)
    assert clocks.unprotected() == ["ns/abandoned"]
    await clocks.after(601)
    assert sorted(clocks.unprotected()) == ["ns/abandoned", "ns/data"]


async def test_an_entry_expires_with_an_event(local: LocalVolumes) -> None:
    entry_id, clocks = discard(local), Clocks(local)
    assert await clocks.after(0) == await clocks.after(3 * DAY - 60) == ["ns/data"]
    assert await clocks.after(60) == []
    [(kind, reason, text)] = (call.args for call in clocks.recorder.node.call_args_list)
    assert (kind, reason) == ("Normal", "VolumePurged") and f"ns/data ({entry_id})" in text


async def test_a_restart_of_the_agent_does_not_begin_the_time_anew(local: LocalVolumes) -> None:
    discard(local, age_days=4)
    clocks = Clocks(local)
    assert await clocks.after(0) == ["ns/data"]
    assert await clocks.after(CLOCK_DOUBT_SECONDS) == []


async def test_a_clock_that_is_ahead_for_a_while_deletes_nothing(local: LocalVolumes) -> None:
    discard(local)
    clocks = Clocks(local)
    for jump in (365 * DAY, -365 * DAY, 365 * DAY):
        clocks.wall += jump
        assert await clocks.after(0) == await clocks.after(CLOCK_DOUBT_SECONDS - 1) == ["ns/data"]


async def test_an_entry_from_the_future_expires_too(local: LocalVolumes) -> None:
    discard(local, age_days=-365)
    clocks = Clocks(local)
    assert await clocks.after(0) == ["ns/data"]
    assert await clocks.after(3 * DAY) == []


async def test_without_retention_only_held_entries_and_recent_copies_stay(local: LocalVolumes) -> None:
    discard(local)
    local.holds.renew(discard(local, "ns/held"), "restored")
    local.begin_copy("0000abcd", "ns/copy")
    clocks = Clocks(local, retention=0)
    assert sorted(await clocks.after(0)) == ["ns/copy", "ns/held"]
    assert await clocks.after(CLOCK_DOUBT_SECONDS) == ["ns/held"]


class Crash(BaseException):
    pass


def crashes(step: int, work: Callable[[], object]) -> bool:
    """Run `work` until its nth change of the disk. Returns False if it has made fewer."""
    calls = itertools.count()

    def guarded(real: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **options: object) -> object:
            if next(calls) >= step:
                raise Crash
            return real(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "replace", "unlink", "rmdir", "mkdir"):
            patch.setattr(os, name, guarded(getattr(os, name)))
        try:
            work()
        except Crash:
            return True
    return False


def contents(local: LocalVolumes) -> dict[str, bytes]:
    """The data of each volume, and of the entries by their reason."""
    volumes = {name: (local.expected(name) / "file").read_bytes() for name in local.names()}
    return volumes | {entry.reason: (entry.path / "file").read_bytes() for entry in local.bin.entries()}


RESTORED = Record(claim="ns/data", origin="first", installed_by="task")
CHANGES = {
    "remove": (lambda local: local.remove("pvc-1", to_bin=True), {"deleted": b"1", "pvc-2": b"2", "moved": b"3"}),
    "purge": (lambda local: local.purge("00000003"), {"pvc-1": b"1", "pvc-2": b"2"}),
    "retire": (
        lambda local: (local.retire("pvc-1", "0000abcd", "deleted"), local.forget("pvc-1")),
        {"deleted": b"1", "pvc-2": b"2", "moved": b"3"},
    ),
    "install an entry": (
        lambda local: local.install("00000003", "pvc-1", RESTORED, "0000abcd"),
        {"pvc-1": b"3", "pvc-2": b"2", "replaced": b"1"},
    ),
    "install a directory": (
        lambda local: local.install("pvc-2", "pvc-1", RESTORED, "0000abcd"),
        {"pvc-1": b"2", "replaced": b"1", "moved": b"3"},
    ),
    "install under a new name": (
        lambda local: local.install("pvc-2", "pvc-new", RESTORED, "0000abcd"),
        {"pvc-1": b"1", "pvc-new": b"2", "moved": b"3"},
    ),
}


@pytest.mark.parametrize("name", CHANGES)
async def test_a_change_can_be_repeated_after_a_crash_at_any_step(tmp_path: Path, name: str) -> None:
    change, expected = CHANGES[name]
    for step in itertools.count():
        local = LocalVolumes(tmp_path / str(step))
        for number in "123":
            create(local, f"pvc-{number}", content=number.encode())
        local.retire("pvc-3", "00000003", "moved")
        local.forget("pvc-3")
        has_crashed = crashes(step, lambda local=local: change(local))
        local = LocalVolumes(tmp_path / str(step))
        local.scan()
        change(local)
        await Clocks(local).after(0)
        assert contents(local) == expected, step
        assert len(os.listdir(local.default / ".bin")) == 2 * len(local.bin.entries()), step
        for volume in (each for each in local.names() if local.record(each).installed_by):
            assert Lineage.of(local.expected(volume), local.record(volume)).origin == "first"
        if not has_crashed:
            break
    assert step > 2
