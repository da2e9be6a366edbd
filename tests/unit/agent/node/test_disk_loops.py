"""Goal: the loops that watch the disks keep their pace, and report that they work again after a failure.
Method: runs each with a stand-in for its round, on a clock that jumps."""

import asyncio
from pathlib import Path
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node.disk_monitor import DiskMonitor
from knarr.kits.tasks import Latch, TaskHealth, report_failure, supervise
from knarr.volumes.node.bin_reclaimer import BinReclaimer
from knarr.volumes.node.meter import VolumeMeter
from knarr.volumes.node.report import UNCONFIRMED_PREFIX, VolumeReport

from tests.support.jumping_clock import elapsed, on_jumping_clock, running


def meter():
    return VolumeMeter(None, None, None, None, bool)


def monitor():
    parts = (
        "shares",
        "disk",
        "thresholds",
        "runtime",
        "workers",
        "recorder",
        "remove_garbage",
        "bin",
        "report_changed",
    )
    return DiskMonitor(**dict.fromkeys(parts))


def reclaimer(entries):
    parts = dict.fromkeys(("thresholds", "signal_directory", "remove_garbage", "reclaim_images", "find_hogs"))
    return BinReclaimer(Fake(bin=Fake(entries=lambda: [Fake(path=Path("a"))] * entries)), None, Latch(), **parts)


def report(annotations):
    made = VolumeReport(None, "n", Fake(scan=list), Latch())
    made.on_update({"metadata": {"annotations": annotations}})
    return made


@pytest.mark.parametrize(
    ("create", "method", "round_seconds", "starts"),
    [
        (meter, "check", 0, [0, 30, 60]),
        (monitor, "check", 0, [0, 1, 2]),
        (monitor, "check", 5, [0, 10, 20]),
        (lambda: reclaimer(0), "check", 0, [0, 60]),
        (lambda: reclaimer(1), "check", 0, [0, 2, 4]),
        (lambda: report({}), "report", 0, [0]),
        (lambda: report({UNCONFIRMED_PREFIX + "pvc-1": "a/b"}), "report", 0, [0, 0, 10]),
    ],
)
@on_jumping_clock
async def test_a_loop_pauses_between_its_rounds(monkeypatch, create, method, round_seconds, starts):
    async def one_round(*_):
        began.append(round(elapsed()))
        report_failure("an earlier failure")
        await asyncio.sleep(round_seconds)
        return 1.0

    began = []
    health = TaskHealth()
    part = create()
    monkeypatch.setattr(type(part), method, one_round)
    async with running(supervise("loop", part.run, health=health)):
        await asyncio.sleep(67.5)
        assert (began[:3], health.failures) == (starts, {})
