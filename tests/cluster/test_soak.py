"""Goal: a short soak passes, and each of its checks can fail. Method: its command, and made-up observations."""

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.manual.soak import clients, figures, health
from tests.support.clusters import ROOT


def test_a_round_of_everyday_work_leaves_nothing_behind() -> None:
    assert os.geteuid() == 0, "tests with real containers need root"
    command = [sys.executable, "-m", "tests.manual.soak", "--minutes=0", "--busy=0", "--nodes=1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "2 rounds, 0 failures" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("figure", figures.TOLERANCES)
def test_a_figure_above_its_limit_is_named(figure: str) -> None:
    earlier = {(figure, "node-1 agent"): Counter(old=100)}
    room = figures.TOLERANCES[figure].limit(100) - 100
    assert figures.growth(earlier, {(figure, "node-1 agent"): Counter(old=100, new=room)}, with_memory=True) == []
    grown = {(figure, "node-1 agent"): Counter(old=100, new=room + 1)}
    [line] = figures.growth(earlier, grown, with_memory=True)
    assert line.startswith(f"{figure} of node-1 agent grew") and ": new (+" in line
    assert bool(figures.growth(earlier, grown, with_memory=False)) == (figure != "memory")


def test_the_warm_up_may_leave_nothing_of_a_pod() -> None:
    sample = {(figure, ""): Counter[str]() for figure in figures.TRACES_OF_WORK}
    sample["processes", ""].update(["node-1 agent", "containerd-shim"])
    assert figures.traces_of_work(sample) == ["still among the processes: containerd-shim"]


@pytest.mark.parametrize("status", ["False", "Unknown"])
def test_a_node_that_is_not_ready_fails(status: str) -> None:
    conditions = [{"type": "DiskPressure", "status": "True"}, {"type": "Ready", "status": status, "message": "slow"}]
    with pytest.raises(AssertionError, match="node-1 is NotReady: slow"):
        health.check_ready({"metadata": {"name": "node-1"}, "status": {"conditions": conditions}})


def test_a_restarted_process_fails() -> None:
    with pytest.raises(AssertionError, match=r"have ended: agent$"):
        health.check_same_processes({"server": 1, "agent": 2}, {"server": 1, "agent": 3})


@pytest.mark.parametrize("data", [clients.NUMBERS[:-1], clients.NUMBERS[::-1]], ids=["short", "changed"])
def test_wrong_bytes_fail(data: bytes) -> None:
    with pytest.raises(AssertionError, match="bytes arrived"):
        clients.check_numbers(data)


def test_a_missing_line_fails() -> None:
    with pytest.raises(AssertionError, match="line 8 follows line 6"):
        clients.check_lines([b"%d x\n" % number for number in range(clients.LINES_COUNT + 1) if number != 7])
