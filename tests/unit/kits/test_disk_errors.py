"""Goal: a disk with I/O errors fails until a synced write works, and other messages cost no write. Method: a pipe in
place of the kernel's log, and links in place of sysfs."""

import errno
import os
from itertools import count
from types import SimpleNamespace

import pytest
from knarr.kits.system import directory_probe, disk_errors, kernel_log
from knarr.kits.system.directory_probe import Directory, DirectoryProbe

WRITE_ERROR = "I/O error, dev sdb, sector 8 op 0x1:(WRITE) flags 0x0"


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """The directory is on the partition sdb1."""
    device = tmp_path.stat().st_dev
    (tmp_path / "sdb/sdb1/partition").mkdir(parents=True)
    (tmp_path / f"{os.major(device)}:{os.minor(device)}").symlink_to("sdb/sdb1")
    monkeypatch.setattr(disk_errors, "DEVICES", tmp_path)
    os.mkfifo(tmp_path / "kmsg")
    monkeypatch.setattr(kernel_log, "PATH", str(tmp_path / "kmsg"))
    probe = DirectoryProbe()
    ticks = count(1)

    def write(_path, sync=False):
        disk.writes.append(sync)
        if disk.error:
            raise OSError(disk.error, "")

    def log(text, priority=3):
        (tmp_path / "kmsg").write_text(f"{priority},1,{next(ticks)},-;{text}\n")

    def states():
        found = probe.probe([Directory(str(tmp_path), "it", has_eviction=True, is_foreign=True)])
        return [each.state for each in found]

    monkeypatch.setattr(directory_probe, "_write", write)
    disk = SimpleNamespace(log=log, states=states, writes=[], error=0)
    return disk


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (WRITE_ERROR, ["failing"]),
        ("critical medium error, dev sdb, sector 8 op 0x0:(READ)", ["failing"]),
        ("critical space allocation error, dev sdb, sector 8 op 0x1:(WRITE)", ["failing"]),
        ("Buffer I/O error on device sdb1, logical block 3", ["failing"]),
        ("EXT4-fs error (device sdb1): ext4_lookup:1855: inode #2", ["failing"]),
        ("Aborting journal on device sdb1-8.", ["failing"]),
        ("XFS (sdb1): metadata I/O error in x", ["failing"]),
        ("critical target error, dev sdb, sector 8 op 0x3:(DISCARD)", []),
        ("I/O error, dev sr0, sector 0 op 0x0:(READ)", []),
        ("EXT4-fs error (device sdb2): ext4_lookup:1855: inode #2", []),
        (f"Killed process 7 ({WRITE_ERROR})", []),
    ],
)
def test_only_errors_of_the_directorys_own_disk_count(disk, text, expected):
    assert disk.states() == []
    disk.log(text)
    assert (disk.states(), disk.writes) == (expected, [])


def test_what_a_program_writes_to_the_log_is_ignored(disk):
    assert disk.states() == []
    disk.log(WRITE_ERROR, priority=11)
    assert disk.states() == []


def test_a_new_mount_ends_the_errors_before_it(disk):
    assert disk.states() == []
    disk.log(WRITE_ERROR)
    assert disk.states() == ["failing"]
    disk.log("EXT4-fs (sdb1): mounted filesystem 1234 r/w with ordered data mode.")
    assert disk.states() == []


def test_an_old_error_is_over_once_a_synced_write_works(disk):
    disk.log(WRITE_ERROR)
    disk.error = errno.EROFS
    assert disk.states() == disk.states() == ["failing"]
    disk.error = 0
    assert disk.states() == disk.states() == []
    assert disk.writes == [True] * 3
