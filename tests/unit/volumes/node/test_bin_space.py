"""Goal: the forecast of what a bin loses is what its node then deletes.
Method: asks a hollow node about its disk, fills that disk, and compares; see test_bin_reclaimer.py."""

from pathlib import Path

import pytest
from knarr.agent.node.pressure import Observation
from knarr.volumes.conventions.bin_space import Amount, is_low, lost_entries
from knarr.volumes.disk.sizes import VolumeSizes
from knarr.volumes.node import bin_reclaimer
from knarr.volumes.node.inventory import VolumeInventory

from tests.unit.agent.node.test_disk_shares import KIB
from tests.unit.volumes.disk.test_bin import binned
from tests.unit.volumes.node.test_bin_reclaimer import disk  # noqa: F401

CLAIMS = ["c/old", "b/middle", "a/new"]


@pytest.mark.parametrize(("percent", "count"), [(20, 0), (25, 1), (29, 2), (33, 3)])
async def test_the_forecast_names_the_entries_that_the_node_deletes(disk, percent, count):  # noqa: F811
    for index, claim in enumerate(CLAIMS):
        disk.discard(claim, 4, 3 - index)
    measure = disk.node.agent.parts.housekeeping.bin_reclaimer.measure
    report = await VolumeInventory(disk.local, VolumeSizes(), 86400, measure).read(with_sizes=True)
    entries = {each["claim"]: Amount(each["used"]) for each in report["bin"]}
    assert lost_entries(report["disks"][report["new_disk"]], entries, Amount(percent * 40 * KIB)) == CLAIMS[:count]
    await disk.check(50 - percent)
    assert sorted(binned(disk.local)) == sorted(CLAIMS[count:])


@pytest.mark.parametrize(("free_percent", "expected"), [(16, False), (14, True)])
async def test_a_disk_is_low_by_the_threshold_for_eviction(disk, free_percent, expected):  # noqa: F811
    disk.discard("a/b", 0)
    disk.free_percent = free_percent
    measure = disk.node.agent.parts.housekeeping.bin_reclaimer.measure
    disk.local.holds.renew(disk.local.bin.entries()[0].id, "restored")
    report = await VolumeInventory(disk.local, VolumeSizes(), 0, measure).read(with_sizes=False)
    assert (is_low(report["disks"][report["bin"][0]["disk"]], Amount()), report["has_bin"]) == (expected, False)


@pytest.mark.parametrize(
    ("reserve", "files", "lost"), [(10, 90, []), (10, 91, ["a"]), (10, 96, ["a", "b"]), (0, 200, [])]
)
def test_inodes_count_on_a_file_system_that_has_a_limit(reserve, files, lost):
    limits = {"available": 100, "reserve": reserve, "floor": reserve}
    entries = {"a": Amount(files=5), "b": Amount(files=5)}
    assert lost_entries({"space": limits, "inodes": limits}, entries, Amount(files=files)) == lost


@pytest.mark.parametrize(
    ("capacity_gib", "thresholds", "floor_gib"), [(100, {}, 5), (4000, {}, 10), (4000, {"nodefs.available": "1%"}, 200)]
)
def test_a_copy_may_nearly_fill_a_large_disk_if_that_evicts_no_pods(monkeypatch, capacity_gib, thresholds, floor_gib):
    seen = Observation(0, capacity_gib << 30)
    monkeypatch.setattr(bin_reclaimer.disk_accounting, "measure_filesystem", lambda _: (seen, Observation(0, 0)))
    space = bin_reclaimer.measure_disk(Path("volumes"), thresholds)["space"]
    assert (space["floor"] >> 30, space["reserve"] >> 30) == (floor_gib, capacity_gib // 20)
