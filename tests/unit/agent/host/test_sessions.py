"""Goal: a command's processes end without a signal. Method: real shells below a process that collects orphans, as a
container's first process does. Every cgroup contains the container id ""."""

import subprocess
import sys
import time
from pathlib import Path

import pytest
from knarr.agent.host import sessions

from tests.support.polling import eventually

FIRST_PROCESS = """
import ctypes, os, subprocess, sys
ctypes.CDLL(None).prctl(36, 1)  # PR_SET_CHILD_SUBREAPER
print(subprocess.Popen(["sh", "-c", sys.argv[1]], start_new_session=True, stdout=2).pid, flush=True)
try:
    while True:
        print(os.waitstatus_to_exitcode(os.wait()[1]))
except ChildProcessError:
    pass
"""
THREADS = "import threading, time; threading.Thread(target=time.sleep, args=[99]).start(); print('.', flush=True)"


def start(script):
    """Returns the first process and the command's session, once the command has printed a line."""
    command = [sys.executable, "-c", FIRST_PROCESS, script]
    first = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    session = int(first.stdout.readline())
    first.stderr.readline()
    return first, session


@pytest.mark.parametrize(
    ("script", "orphan_count"),
    [
        ("echo; exec sleep 99", 0),
        ("sh -c 'sh -c \"echo; sleep 99; echo next\"; echo next'; echo next", 0),
        ("(echo >&2; yes) | sleep 99 | cat; echo next", 0),
        ("echo; while :; do sh -c 'exit 2'; done", 0),
        ("(echo; while :; do :; done); echo next", 0),
        ("sleep 99 & sleep 99 & echo; wait; echo next", 0),
        ("(sleep 99 &); echo; sleep 99; echo next", 1),
        ("setsid sh -c 'echo; sleep 99; echo next'; echo next", 0),
        ("sh -c 'sleep 0.1; echo; kill -9 $$' & exec sleep 99", 0),
        ("sleep 99 & kill -STOP $!; echo; sleep 99", 0),
        (f'{sys.executable} -c "{THREADS}"; echo next', 0),
    ],
)
def test_every_process_exits_with_1_and_none_is_orphaned(script, orphan_count):
    first, session = start(script)
    sessions.end_session(session, "")
    codes, later_output = first.communicate(timeout=60)
    assert (codes.split(), later_output) == (["1"] * (1 + orphan_count), "")


def test_a_process_that_cannot_be_ended_keeps_its_parent(monkeypatch):
    def refuse(*_):
        raise PermissionError

    first, session = start("sh -c 'echo; sleep 99; true'; true")
    with monkeypatch.context() as patch, pytest.raises(PermissionError):
        patch.setattr(sessions.Tracee, "exit", refuse)
        sessions.end_session(session, "")
    eventually(lambda: "State:\tS" in Path(f"/proc/{session}/status").read_text())
    sessions.end_session(session, "")
    assert first.communicate(timeout=60)[0].split() == ["1"]


def test_only_the_containers_own_commands_are_found_and_ended(monkeypatch):
    since = time.clock_gettime(time.CLOCK_BOOTTIME)
    first, session = start("setsid sh -c 'echo; sleep 99'; true")
    sessions.end_session(session, "another container")
    assert sessions.is_running(session, "") and not sessions.is_visible("another container")
    inside = {each.pid for each in sessions._members(session, "")}
    with monkeypatch.context() as patch:
        patch.setattr(sessions, "_is_in", lambda _, pid: pid in inside)
        assert sessions.command_sessions("c", since) == {session}
        assert sessions.command_sessions("c", since + 3600) == set()
    sessions.end_session(session, "")
    assert first.communicate(timeout=60)[0].split() == ["1"]
