"""Goal: the audit log's file is rotated without losing or cutting a line."""

import errno
import os
from datetime import UTC, datetime

import pytest
from knarr.apiserver.audit import log_file
from knarr.apiserver.audit.log_file import LogFile


def write_all(log, lines):
    while lines:
        lines = lines[log.write(lines) :]


def contents(directory):
    return [path.read_bytes() for path in sorted(directory.iterdir())]


def test_the_file_is_rotated_between_lines(tmp_path):
    write_all(LogFile(tmp_path / "new" / "audit.log", 8), b"one\ntwo\nsix\na long line\nten\n")
    assert contents(tmp_path / "new") == [b"one\ntwo\n", b"six\n", b"a long line\n", b"ten\n"]
    assert {path.stat().st_mode & 0o777 for path in (tmp_path / "new").iterdir()} == {0o600}


def test_only_the_newest_rotated_files_are_kept(tmp_path):
    (tmp_path / "audit-notes.log").write_bytes(b"mine")
    write_all(LogFile(tmp_path / "audit.log", 2, rotated_max=2), b"1\n2\n3\n4\n5\n")
    assert contents(tmp_path) == [b"3\n", b"4\n", b"mine", b"5\n"]


def test_rotations_within_one_millisecond_keep_their_order(tmp_path, monkeypatch):
    class Stopped(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime(2026, 1, 31, tzinfo=UTC)

    monkeypatch.setattr(log_file, "datetime", Stopped)
    write_all(LogFile(tmp_path / "audit.log", 2, rotated_max=2), b"1\n2\n3\n4\n5\n6\n7\n")
    assert contents(tmp_path) == [b"5\n", b"6\n", b"7\n"]


def test_the_newest_files_are_kept_after_the_clock_was_set_back(tmp_path):
    (tmp_path / "audit-2999-01-01T00-00-00.000.log").write_bytes(b"0\n")
    write_all(LogFile(tmp_path / "audit.log", 2, rotated_max=2), b"1\n2\n3\n4\n")
    assert contents(tmp_path) == [b"2\n", b"3\n", b"4\n"]


def test_a_file_whose_name_is_in_the_future_expires_too(tmp_path):
    (future := tmp_path / "audit-2999-01-01T00-00-00.000.log").write_bytes(b"0\n")
    os.utime(future, (0, 0))
    write_all(LogFile(tmp_path / "audit.log", 2, days_max=1), b"1\n2\n3\n")
    assert contents(tmp_path) == [b"1\n", b"2\n", b"3\n"]


def test_a_name_with_an_impossible_date_is_not_a_rotated_file(tmp_path):
    (tmp_path / "audit-9999-99-99T00-00-00.000.log").write_bytes(b"mine")
    write_all(LogFile(tmp_path / "audit.log", 2, rotated_max=1), b"1\n2\n3\n")
    assert contents(tmp_path) == [b"2\n", b"mine", b"3\n"]


def test_old_rotated_files_are_deleted(tmp_path):
    (tmp_path / "audit-2001-01-01T00-00-00.000.log").write_bytes(b"0\n")
    write_all(LogFile(tmp_path / "audit.log", 2, days_max=1), b"1\n2\n3\n")
    assert contents(tmp_path) == [b"1\n", b"2\n", b"3\n"]


def test_a_cut_line_does_not_swallow_the_next(tmp_path):
    (tmp_path / "audit.log").write_bytes(b'{"cut')
    write_all(LogFile(tmp_path / "audit.log", 100), b"one\n")
    assert contents(tmp_path) == [b'{"cut\none\n']


def test_a_failed_write_leaves_no_part_of_a_line(tmp_path, monkeypatch):
    log, write = LogFile(tmp_path / "audit.log", 100), os.write
    write_all(log, b"one\n")

    def nearly_full(descriptor, data):
        if os.fstat(descriptor).st_size >= 6:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:2])

    with monkeypatch.context() as patch, pytest.raises(OSError, match="No space"):
        patch.setattr(os, "write", nearly_full)
        log.write(b"two\n")
    assert contents(tmp_path) == [b"one\n"]
