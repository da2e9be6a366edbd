"""Goal: a copy from a backup or another node is whole and on the disk, or its job fails. It never fills the disk.
Method: runs the jobs with stand-ins for restic and rsync; see host.py."""

import asyncio
import os
import socket
import time
from pathlib import Path

import pytest
from knarr.kits.restic import Restic
from knarr.kits.system.programs import ERROR_LINES_MAX, ProgramResult
from knarr.volumes.disk import changes
from knarr.volumes.node.jobs import fetch, transfer
from knarr.volumes.node.jobs.job import Job, JobError

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.node.jobs.host import CLAIM

ENTRY = "0000000a"
SCRATCH = "0000000b"
SECOND = 10**9
RETRIES = ["Load(<data/1>) returned error, retrying after 1s"] * ERROR_LINES_MAX


class Program:
    """It takes longer than a hold lasts."""

    def __init__(self, host):
        self._host = host
        self.ended = ProgramResult(0, [])
        self.files = {"pvc-old/file": 4}
        self.arguments = None

    async def restic(self, arguments, on_error=len):
        self.arguments = arguments
        self._create_files(arguments[-2].removeprefix("--target="))
        ended = await self._work()
        for line in ended.errors:
            on_error(line)
        return ProgramResult(ended.code, ended.errors[-ERROR_LINES_MAX:])

    def _create_files(self, target):
        for name, size in self.files.items():
            (path := Path(target, name)).parent.mkdir(exist_ok=True)
            path.touch()
            os.truncate(path, size)
            os.utime(path, (5, 5))

    async def rsync(self, arguments, on_line, variables):
        assert variables == {"RSYNC_PASSWORD": "t"}
        self.times = modification_times(Path(arguments[-1]))
        on_line("      1,024  50%  1.0MB/s")
        on_line("total size is 0")
        return await self._work()

    async def _work(self):
        await asyncio.sleep(61)
        self._host.log.append("copied" + " held" * self._host.is_held(ENTRY))
        return self.ended


@pytest.fixture
def program(host, monkeypatch):
    fake = Program(host)
    monkeypatch.setattr(Restic, "run", fake.restic)
    monkeypatch.setattr(transfer, "run_program", fake.rsync)
    return fake


def modification_times(directory):
    return sorted(path.stat().st_mtime_ns // SECOND for path in directory.iterdir() if path.is_file())


def files_of(host):
    return {entry.id: sorted(os.listdir(entry.path)) for entry in host.volumes.bin.entries()}


async def restore(host, used=4, length=4):
    request = {"claim": CLAIM, "snapshot": "abc", "token": "t", "password": "p", "used": used, "length": length}
    return await host.run("fetch", entry=ENTRY, scratch=SCRATCH, **request)


async def receive(host, **request):
    await host.run("receive", **{"entry": ENTRY, "claim": CLAIM, "token": "t", "used": 0, "final": True} | request)


@on_jumping_clock
async def test_a_restore_starts_afresh_and_syncs_its_copy(host, program):
    for entry in (ENTRY, SCRATCH):
        (host.volumes.begin_copy(entry, CLAIM) / "half-written").touch()
        host.volumes.holds.renew(entry, "restored")
    program.ended = ProgramResult(0, ["Load() returned error, retrying after 1s", "a note"])
    await restore(host, length=10**6)
    assert (files_of(host), host.log) == ({ENTRY: ["file"]}, ["copied held", "sync"])
    assert "--sparse" in program.arguments and set(host.progress) == {"restoring 4 B: 0 B received"}
    assert len(host.progress) == 31
    await asyncio.sleep(61)
    assert not host.is_held(ENTRY) and len(host.progress) == 31


@on_jumping_clock
async def test_an_old_restic_needs_room_for_the_holes_which_are_dug_afterwards(host, program, monkeypatch):
    def fallocate(command, pass_fds, **_):
        dug.append(os.fstat(pass_fds[0]).st_size)
        os.utime(pass_fds[0])

    dug = []
    restored = []
    monkeypatch.setattr(fetch.subprocess, "run", fallocate)
    monkeypatch.setattr(os, "listxattr", lambda _: ["security.capability"])
    monkeypatch.setattr(os, "getxattr", lambda *_: b"net_raw")
    monkeypatch.setattr(os, "setxattr", lambda _, *attribute: restored.append(attribute))
    host.version = (0, 14)
    with pytest.raises(JobError, match="is too full"):
        await restore(host, length=451)
    program.files["pvc-old/large"] = 1 << 20
    await restore(host, length=450)
    assert (dug, modification_times(host.volumes.locate(ENTRY))) == ([1 << 20], [5, 5])
    assert (restored, host.progress[-1]) == ([("security.capability", b"net_raw")], "looking for sparse files")
    assert "--sparse" not in program.arguments


@pytest.mark.parametrize(
    ("fault", "error", "hint"),
    [
        ({"ended": ProgramResult(1, ["write: no space left"])}, "no space left", "free some space on node a"),
        ({"ended": ProgramResult(0, ["ignoring Error for x"])}, "ignoring Error", ""),
        ({"ended": ProgramResult(0, ["ignoring error for x", *RETRIES])}, "ignoring error", ""),
        ({"ended": ProgramResult(1, ["write: no space left", *RETRIES])}, "no space left", "free some space on node a"),
        ({"files": {"one/x": 1, "two/x": 1}}, "not the backup of a volume", "restore it with restic itself"),
        ({"files": {"plain": 1}}, "not the backup of a volume", "restore it with restic itself"),
    ],
)
@on_jumping_clock
async def test_a_failed_restore_leaves_no_files(host, program, fault, error, hint):
    vars(program).update(fault)
    with pytest.raises(JobError, match=error) as failure:
        await restore(host)
    assert failure.value.hint.partition(",")[0] == hint
    assert files_of(host) in ({}, {ENTRY: []})


@pytest.mark.parametrize(
    ("request_", "before", "after"),
    [
        ({"final": False, "since": 20 * SECOND}, [10, 20, 30], [10, 18, 28]),
        ({"times": [20 * SECOND]}, [10, 18, 30], [10, 18, 30]),
        ({"earliest": 20 * SECOND}, [10, 18, 28], [10, 18, 28]),
    ],
)
@on_jumping_clock
async def test_files_that_may_have_changed_unseen_are_dated_back_for_rsync(host, program, request_, before, after):
    copy = host.volumes.begin_copy(ENTRY, CLAIM)
    for seconds in (10, 20, 30):
        (copy / str(seconds)).touch()
        os.utime(copy / str(seconds), (seconds, seconds))
    (copy / "directory").mkdir()
    untouched = (copy / "directory").stat().st_mtime_ns
    await receive(host, **request_)
    assert (program.times, modification_times(copy)) == (before, after)
    assert (copy / "directory").stat().st_mtime_ns == untouched
    assert (host.log, host.progress) == (["copied held", "sync"], ["copying: 1.0 KiB"])


@on_jumping_clock
async def test_vanished_files_are_accepted_only_before_the_last_pass(host, program):
    program.ended = ProgramResult(24, [])
    await receive(host, final=False, since=0)
    with pytest.raises(JobError, match="on node a, rsync failed: exit code 24") as failure:
        await receive(host)
    assert failure.value.hint == ""
    program.ended = ProgramResult(11, ["write: No space left on device"])
    with pytest.raises(JobError) as failure:
        await receive(host, final=False, since=0)
    assert failure.value.hint.startswith("free some space on node a")


@on_jumping_clock
async def test_a_transfer_needs_rsync_and_room_for_what_is_missing(host, program, monkeypatch):
    with pytest.raises(JobError, match="451 B and a reserve of 50 B are needed, but only 500 B are free"):
        await receive(host, used=451)
    host.free_bytes = 0
    monkeypatch.setattr(changes, "survey", lambda _: changes.Survey(used=451))
    await receive(host, used=451)
    assert await host.run("prepare", source="pvc-1") == {"since": 1 << 62, "used": 451, "files": 0, "largest": 0}
    monkeypatch.setattr(transfer, "find_program", lambda _: None)
    for job in (receive(host), host.run("prepare", source="pvc-1")):
        with pytest.raises(JobError, match="rsync is not installed on node a"):
            await job


@on_jumping_clock
async def test_the_copy_of_an_older_master_may_cost_the_bin_nothing(host, program):
    host.reserve_bytes = 150
    await restore(host, used=350)
    with pytest.raises(JobError, match="its bin would lose data"):
        await restore(host, used=351)
    await receive(host, used=351, claim="shop/other")
    host.volumes.remove("pvc-1", to_bin=True)
    with pytest.raises(JobError, match="its bin would lose data"):
        await receive(host, used=351, claim="shop/other")
    await receive(host, used=351, is_room_checked=True)


@on_jumping_clock
async def test_files_that_claim_to_be_older_than_the_first_pass_are_reported(host, monkeypatch):
    for seconds in (10, 20, 40):
        (host.directory / str(seconds)).touch()
        os.utime(host.directory / str(seconds), (seconds, seconds))
    request = {"source": "pvc-1", "since": 30 * SECOND, "held": ["pvc-1"]}
    assert await host.run("backdated", **request) == {"times": [10 * SECOND, 20 * SECOND]}
    assert await host.run("backdated", **request | {"since": 1 << 62}) == {"times": []}
    monkeypatch.setattr(transfer, "LISTED_TIMES_MAX", 1)
    assert await host.run("backdated", **request) == {"earliest": 10 * SECOND}
    assert host.is_held()


@pytest.mark.parametrize(("uid", "chroot"), [(0, "yes"), (1000, "no")])
@on_jumping_clock
async def test_the_sender_offers_only_its_directory_to_whoever_has_the_token(host, monkeypatch, uid, chroot):
    async def open_channel(_job, _key):
        channel = socket.socket(socket.AF_UNIX)
        channel.setblocking(False)
        return channel

    async def daemon(arguments, stdin):
        return check_settings(arguments, stdin)

    def check_settings(arguments, stdin):
        lines = Path(arguments[-1].removeprefix("--config=")).read_text().splitlines()
        settings = dict(line.split(" = ") for line in lines if " = " in line)
        secrets = Path(settings["secrets file"])
        assert (Path(settings["path"]).resolve(), settings["read only"]) == (host.directory, "yes")
        assert (secrets.read_text(), secrets.stat().st_mode & 0o777) == ("knarr:t\n", 0o600)
        assert (settings["use chroot"], os.get_blocking(stdin), host.is_held()) == (chroot, True, True)
        return ProgramResult(5, [])

    monkeypatch.setattr(Job, "open_channel", open_channel)
    monkeypatch.setattr(transfer, "run_program", daemon)
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    assert await host.run("send", source="pvc-1", token="t", held=["pvc-1"]) == {"code": 5}


def test_a_sync_returns_an_earlier_time_and_reports_a_failure(tmp_path, monkeypatch):
    results = [0, -1]
    monkeypatch.setattr(changes._libc, "syncfs", lambda _: results.pop(0))
    assert changes.sync(tmp_path) <= time.time_ns() - changes.TIME_MARGIN_NS
    with pytest.raises(OSError):
        changes.sync(tmp_path)
