"""Goal: the test with many hosts restores the kernel's settings, and its waits end only without progress. Method: a
directory in place of /proc/sys, and a clock that advances with each sleep."""

import os
import subprocess
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.kits.deadline import Deadline

from tests.support import fleet, kernel_limits


def test_only_low_settings_are_raised_and_a_failure_restores_them(tmp_path):
    def values():
        return {path.name: int(path.read_text()) for path in tmp_path.iterdir()}

    (tmp_path / "low").write_text("128\n")
    (tmp_path / "high").write_text("9000\n")
    with pytest.raises(KeyboardInterrupt), kernel_limits.raised({"low": 500, "high": 500, "absent": 500}, tmp_path):
        assert values() == {"low": 500, "high": 9000}
        raise KeyboardInterrupt
    assert values() == {"low": 128, "high": 9000}


def test_a_wait_lasts_as_long_as_less_is_missing(monkeypatch):
    sleeps = []

    def now():
        return len(sleeps) * fleet.STALL_SECONDS / 2

    monkeypatch.setattr(fleet, "time", SimpleNamespace(monotonic=now, sleep=sleeps.append))
    monkeypatch.setattr(fleet, "Deadline", partial(Deadline, clock=now))
    fleet.wait_for("nodes", lambda: range(200 - len(sleeps)))
    assert len(sleeps) == 200
    with pytest.raises(AssertionError, match="waited for nodes"):
        fleet.wait_for("nodes", lambda: range(1 + len(sleeps) % 2))


@pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/proc/self/ns/time").exists(), reason="needs root and time namespaces"
)
def test_each_host_has_a_clock_of_its_own_for_all_its_commands():
    def offsets(host):
        command = ["cat", "/proc/self/timens_offsets"]
        return subprocess.check_output(command, preexec_fn=partial(fleet.shift_clock, host))

    assert offsets("a") == offsets("a") != offsets("b")
