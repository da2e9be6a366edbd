"""Goal: each file system gets one verdict, without a write while it looks healthy, and a hanging one stalls nothing.
Method: real directories, with made-up results of statvfs and of the write."""

import errno
import os
import subprocess
import threading
from types import SimpleNamespace

import pytest
from knarr.kits.system import directory_probe
from knarr.kits.system.directory_probe import Directory, DirectoryProbe

MIB = 256  # blocks
HEALTHY = {"f_frsize": 4096, "f_blocks": 10_000 * MIB, "f_bfree": 5000 * MIB, "f_bavail": 4500 * MIB}
HEALTHY |= {"f_files": 1000, "f_ffree": 500, "f_flag": 0}
EMPTY = {"f_bfree": 0, "f_bavail": 0}
LOW = {"f_bfree": 400 * MIB, "f_bavail": 0}


@pytest.fixture
def disk(monkeypatch):
    disk = SimpleNamespace(usage=dict(HEALTHY), writes=0, error=0)

    def write(_path):
        disk.writes += 1
        if disk.error:
            raise OSError(disk.error, os.strerror(disk.error))

    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(**disk.usage))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(directory_probe, "_write", write)
    return disk


def states(troubles):
    return [each.state for each in troubles]


@pytest.mark.parametrize(
    ("usage", "options", "expected"),
    [
        ({}, {}, []),
        (EMPTY, {"has_eviction": True}, ["full"]),
        ({"f_ffree": 0}, {}, ["no-inodes"]),
        ({"f_flag": os.ST_RDONLY}, {}, ["read-only"]),
        (LOW, {}, ["nearly-full"]),
        (LOW, {"for_pods": True}, ["full"]),
        (LOW, {"has_eviction": True}, []),
        ({"f_ffree": 49}, {}, ["nearly-full"]),
        ({"f_files": 0, "f_ffree": 0}, {}, []),  # btrfs
        (EMPTY | {"f_blocks": 0}, {}, []),  # proc
        (EMPTY | {"f_flag": os.ST_RDONLY}, {"is_foreign": True}, []),  # squashfs
    ],
)
def test_a_file_system_gets_one_verdict_without_a_write(disk, tmp_path, usage, options, expected):
    disk.usage |= usage
    directories = [Directory(str(each), "it", **options) for each in (tmp_path, tmp_path.parent, tmp_path / "absent")]
    assert (states(DirectoryProbe().probe(directories)), disk.writes) == (expected, 0)


@pytest.mark.parametrize(
    ("error", "expected"),
    [(errno.EROFS, ["read-only"]), (errno.EDQUOT, ["full"]), (errno.EIO, ["failing"]), (errno.EOPNOTSUPP, [])],
)
def test_a_failed_write_is_repeated_until_it_works(disk, tmp_path, error, expected):
    probe, directories = DirectoryProbe(), [Directory(str(tmp_path), "it")]
    disk.error = error
    assert states(probe.probe(directories, write=True)) == states(probe.probe(directories)) == expected
    disk.error = 0
    assert probe.probe(directories) == probe.probe(directories) == []
    assert disk.writes == (3 if expected else 1)


def test_a_disk_with_only_the_file_systems_own_reserve_left_is_full(disk, tmp_path):
    disk.usage |= {"f_bfree": 16 * MIB}
    disk.error = errno.ENOSPC
    assert states(DirectoryProbe().probe([Directory(str(tmp_path), "it")])) == ["full"]


def test_the_directory_of_a_pod_is_never_written_and_is_read_only_if_it_was_not_before(disk, tmp_path):
    probe, directories = DirectoryProbe(), [Directory(str(tmp_path), "it", is_foreign=True)]
    assert (probe.probe(directories, write=True), disk.writes) == ([], 0)
    disk.usage["f_flag"] = os.ST_RDONLY
    assert states(probe.probe(directories)) == ["read-only"]


def test_a_real_write_leaves_nothing(tmp_path):
    troubles = DirectoryProbe().probe([Directory(str(tmp_path), "it", has_eviction=True)], write=True)
    assert (troubles, list(tmp_path.iterdir())) == ([], [])


def test_a_hanging_mount_holds_one_thread_and_hides_no_other_fault(disk, tmp_path, monkeypatch):
    released, stuck = threading.Event(), []
    measure = directory_probe._measure

    def hang(path):
        if path == "/hanging" and not released.is_set():
            stuck.append(threading.current_thread())
            released.wait()
        return measure(path)

    class ImpatientThread(threading.Thread):
        def join(self, timeout=None):
            while self.is_alive() and (self not in stuck or timeout is None):
                super().join(0.01)

    monkeypatch.setattr(directory_probe, "_measure", hang)
    monkeypatch.setattr(directory_probe, "threading", SimpleNamespace(Thread=ImpatientThread))
    disk.usage |= EMPTY
    probe, directories = DirectoryProbe(), [Directory("/hanging", "it"), Directory(str(tmp_path), "it")]
    try:
        assert states(probe.probe(directories)) == states(probe.probe(directories)) == ["hanging", "full"]
    finally:
        released.set()
    (thread,) = stuck
    thread.join()
    assert states(probe.probe(directories)) == ["full"]


@pytest.fixture
def freeze(monkeypatch):
    freeze = SimpleNamespace(lasts=True, now=0.0, waiters=0)

    class Waiter:
        returncode = None

        def __init__(self, _path):
            freeze.waiters += 1

        def poll(self):
            return None if freeze.lasts else 1

        def wait(self, timeout):
            if freeze.lasts:
                raise subprocess.TimeoutExpired("rmdir", timeout)

    monkeypatch.setattr(directory_probe, "_start_waiter", Waiter)
    monkeypatch.setattr(directory_probe, "time", SimpleNamespace(monotonic=lambda: freeze.now))
    return freeze


@pytest.mark.parametrize("is_foreign", [False, True])
def test_only_a_long_freeze_is_a_fault_and_no_thread_writes_during_it(disk, freeze, tmp_path, is_foreign):
    probe, directories = DirectoryProbe(80), [Directory(str(tmp_path), "it", is_foreign=is_foreign)]
    assert probe.probe(directories) == []
    freeze.now = 60
    assert probe.probe(directories, write=True) == []
    freeze.now = 90
    assert (states(probe.probe(directories)), freeze.waiters) == (["hanging"], 1)
    freeze.lasts = False
    assert (probe.probe(directories), disk.writes) == ([], 0)


def test_only_a_lasting_failure_to_look_for_a_freeze_is_reported(disk, freeze, monkeypatch, tmp_path):
    def fail(_path):
        raise OSError(errno.EAGAIN, "no more processes")

    probe, directories = DirectoryProbe(80), [Directory(str(tmp_path), "it")]
    start = directory_probe._start_waiter
    freeze.lasts = False
    found = []
    for now, starter in ((0, fail), (30, start), (90, fail), (150, fail), (180, fail), (210, start)):
        freeze.now = now
        monkeypatch.setattr(directory_probe, "_start_waiter", starter)
        found.append(states(probe.probe(directories)))
    assert found == [[], [], [], [], ["unchecked"], []]
    monkeypatch.setattr(directory_probe, "_start_waiter", fail)
    assert (DirectoryProbe().probe(directories, write=True), disk.writes) == ([], 1)


def test_a_single_probe_looks_for_a_freeze_only_before_a_write(disk, freeze, tmp_path):
    directories = [Directory(str(tmp_path), "it")]
    assert (DirectoryProbe().probe(directories), freeze.waiters) == ([], 0)
    assert (states(DirectoryProbe().probe(directories, write=True)), disk.writes) == (["hanging"], 0)
