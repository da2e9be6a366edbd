"""Goal: the core logs what happens to a Raft group, in the format of Python's lines, at the level that is set.
Method: real members on loopback, with this process's standard error captured."""

import logging
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from knarr import _core
from knarr.kits.log_format import FieldFormatter
from knarr.raft import Member, restore

LINE = re.compile(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z ([A-Z]+ knarr\.core\b.*)\n", re.MULTILINE)


class Log:
    """The core's lines so far, without their times."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def find(self, part: str) -> list[str]:
        return [line for line in LINE.findall(self.path.read_text(encoding="utf-8")) if part in line]

    def wait_for(self, part: str, count: int = 1) -> None:
        deadline = time.monotonic() + 60
        while len(self.find(part)) < count:
            assert time.monotonic() < deadline, f"fewer than {count} lines with {part!r}: {self.find('')}"
            time.sleep(0.05)


@contextmanager
def captured(directory: Path) -> Iterator[Log]:
    """Redirect standard error to a file. capfd would lose lines that other threads write while it is read."""
    original = os.dup(2)
    with (directory / "stderr").open("ab") as file:
        os.dup2(file.fileno(), 2)
    try:
        yield Log(directory / "stderr")
    finally:
        os.dup2(original, 2)
        os.close(original)


@pytest.fixture(autouse=True)
def info_level() -> Iterator[None]:
    _core.set_log_level("info")
    yield
    _core.set_log_level("warning")


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def test_a_library_user_sees_no_lines_by_default(tmp_path: Path) -> None:
    program = "import sys; from knarr.raft import Member; Member.open(sys.argv[1], 'a', sys.argv[2]).close()"
    done = subprocess.run([sys.executable, "-c", program, tmp_path, free_address()], capture_output=True, check=True)
    assert done.stderr == b""


def test_an_unknown_level_is_rejected() -> None:
    with pytest.raises(ValueError, match="use debug, info, warning or error"):
        _core.set_log_level("loud")


@pytest.mark.parametrize("name", ["a", 'a="b"\nc\\', "\x1b[0m\u202e\xe9", "a \x1b\x7f\u2028"])
def test_a_line_equals_that_of_pythons_formatter(tmp_path: Path, name: str) -> None:
    with captured(tmp_path) as log:
        Member.open(tmp_path / "a", name, free_address()).close()
    record = logging.makeLogRecord({"levelname": "INFO", "name": "knarr.core.raft", "msg": "leader elected"})
    vars(record).update(member=1, leader=1, node=name, term=1)
    assert log.find("leader elected") == [FieldFormatter("%(levelname)s %(name)s %(message)s").format(record)]


def test_members_elections_and_an_outage_leave_one_line_each(tmp_path: Path) -> None:
    with captured(tmp_path) as log, ExitStack() as members:
        address = free_address()
        first = members.enter_context(Member.open(tmp_path / "a", "a", address))
        for number, name in [(2, "b"), (3, "c")]:
            own = free_address()
            last = members.enter_context(Member.open(tmp_path / name, name, own, first.invite(name, own)))
            log.wait_for(f"member added member=1 peer={number} node={name} address={own}")
            log.wait_for(f"member promoted to voter member=1 peer={number}")

        first.close()
        log.wait_for("WARNING knarr.core.raft peer does not respond")
        log.wait_for("vote granted")
        assert log.find("leader elected member=2 leader=2") or log.find("leader elected member=3 leader=3")
        lost = f"WARNING knarr.core.io cannot connect to peer member=3 peer=1 address={address} error="
        log.wait_for(lost)
        assert not log.find("DEBUG")
        _core.set_log_level("debug")
        log.wait_for("connection to peer failed member=3 peer=1", 2)
        assert len(log.find(lost)) == 1

        with Member.open(tmp_path / "a", "a", address):
            log.wait_for("connected to peer again member=3 peer=1")
            log.wait_for("peer responds again")
            assert len(log.find("member added member=1")) == 2, "replaying the log repeats no line"
            last.remove("a")
            log.wait_for("member removed member=3 peer=1")


def test_a_new_member_gets_time_to_respond(tmp_path: Path) -> None:
    with captured(tmp_path) as log, Member.open(tmp_path / "a", "a", free_address()) as leader:
        for number, name in [(2, "b"), (3, "c")]:  # By the second, the election is long past.
            invited_at = time.monotonic()
            leader.invite(name, free_address())
            log.wait_for(f"peer does not respond member=1 peer={number}")
            assert time.monotonic() - invited_at > 1


def test_a_snapshot_is_logged_when_written_sent_and_installed(tmp_path: Path) -> None:
    """A restored member has no log from before its snapshot, so a new member needs a snapshot."""
    address = free_address()
    with Member.open(tmp_path / "old", "a", address) as old:
        old.propose({"key": b"value"})
        old.save(tmp_path / "saved")
    restore(tmp_path / "a", tmp_path / "saved", "a", address)
    with captured(tmp_path) as log, Member.open(tmp_path / "a", "a", address) as first:
        other = free_address()
        with Member.open(tmp_path / "b", "b", other, first.invite("b", other)):
            log.wait_for("snapshot written member=1 index=")
            log.wait_for("snapshot installed member=2 index=")
            log.wait_for(f"snapshot sent member=1 peer=2 address={other}")
