"""Goal: only the recorded process is ever signalled, on any build of Python. Method: real child processes."""

from __future__ import annotations

import os
import signal
import subprocess

import pytest
from knarr.kits.system.process import Process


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
