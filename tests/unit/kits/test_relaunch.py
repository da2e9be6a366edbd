"""Goal: a command that is forked without exec looks and ends like a new process. Method: a new interpreter forks one,
whose `main` it has replaced."""

import json
import subprocess
import sys

import pytest

PARENT = """
import atexit, json, os, signal, sys, threading
from pathlib import Path
import knarr.cli
from knarr.kits.system import relaunch

signal.signal(signal.SIGTERM, lambda *_: None)
reader, writer = os.pipe()
{setup}
knarr.cli.main = main
try:
    child = relaunch.fork_command([sys.executable, "-m", "knarr"], ["--version"], dict(ROLE="a b"), 0, 2, writer)
finally:
    print("unwound", flush=True)
print(child.wait())
"""


def fork(setup: str) -> tuple[int, str]:
    """The child's exit status and output."""
    command = [sys.executable, "-c", PARENT.format(setup=setup)]
    done = subprocess.run(command, check=True, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert "unwound" not in done.stderr
    return int(done.stdout.split()[1]), done.stderr


def test_the_child_has_its_own_command_line_environment_session_and_descriptors():
    status, output = fork("""
def main():
    assert os.getsid(0) == os.getpid() and b"ROLE=a b" in Path("/proc/self/environ").read_bytes().split(b"\\0")
    assert [number for number in range(3, 64) if os.path.exists(f"/proc/self/fd/{number}")] == [writer]
    print(json.dumps(Path("/proc/self/cmdline").read_text().split("\\0")))
""")
    assert (status, json.loads(output)) == (0, [sys.executable, "-m", "knarr", "--version", ""])


@pytest.mark.parametrize(
    ("body", "status", "last_lines"),
    [
        ("sys.exit(3)", 3, ""),
        ("raise ValueError('broken')", 1, "ValueError: broken\n"),
        ("signal.raise_signal(signal.SIGTERM)", -15, ""),
        ("atexit.register(print, 'handler'); threading.Timer(0.05, print, ['thread']).start()", 0, "thread\nhandler\n"),
    ],
)
def test_the_child_ends_like_a_program(body, status, last_lines):
    ended, output = fork(f"def main(): {body}")
    assert ended == status and output.endswith(last_lines)


def test_exec_takes_over_if_the_kernel_rejects_the_command_line():
    status, output = fork("main, relaunch._PR_SET_MM_MAP = None, 999")
    assert status == 0 and output.startswith("knarr ")
