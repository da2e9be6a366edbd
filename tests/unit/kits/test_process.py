"""Goal: only the recorded process is ever signalled, on any build of Python. Method: real child processes."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from knarr.cluster.supervision.processes import find_by_command_line
from knarr.kits.system.process import Process, find_by_arguments


@pytest.mark.parametrize("blocking", [True, False])
async def test_a_process_is_stopped_without_pythons_pidfd_functions(
    monkeypatch: pytest.MonkeyPatch, blocking: bool
) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:  # noqa: ASYNC220 - asyncio must not reap it
        process = Process.of(child.pid)
        assert process is not None and not process.wait(0)
        if blocking:
            process.end(30)
        else:
            await process.stop(30)
        assert not process.alive()


def test_a_record_from_another_boot_names_no_process() -> None:
    me = Process.of(os.getpid())
    assert me is not None and Process.from_json(me.to_json()) == me
    assert Process.from_json(me.to_json() | {"boot": "another"}) is None
    assert Process.from_json({"pid": me.pid, "started": me.started}) == me, "as earlier releases wrote it"


def test_busy_time_includes_cpu_time() -> None:
    me = Process.of(os.getpid())
    assert me is not None and 0 < me.cpu_seconds() <= me.busy_seconds()


@pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
@pytest.mark.parametrize("is_in_container", [False, True])
def test_a_knarr_in_a_system_container_is_not_taken_for_ours(tmp_path: Path, is_in_container: bool) -> None:
    (tmp_path / "knarr").write_text("print(flush=True); input()")
    (tmp_path / "start").write_text(f"exec {sys.executable} {tmp_path}/knarr up --data-dir {tmp_path}")
    container = ["unshare", "--pid", "--kill-child"] if is_in_container else []
    command = [*container, "sh", str(tmp_path / "start")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None and child.stdout.readline() == b"\n"
        by_arguments = find_by_arguments(b"--data-dir", os.fsencode(tmp_path))
        by_role = find_by_command_line("up", str(tmp_path))
        assert by_arguments == by_role == ([] if is_in_container else [Process.of(child.pid)])
        child.communicate(b"\n")
