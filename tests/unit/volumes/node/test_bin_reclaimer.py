"""Goal: no pod pays for a full disk while its bin can give way, and the bin loses no more than it must. Method: a
hollow node with real files, on a disk that reports 4,000 KiB, of which the bin's entries take their part."""

import os
import threading
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.node.pressure import Observation
from knarr.kits import tree

from tests.cluster.agent.node import TestNode
from tests.support.polling import until
from tests.unit.agent.node.test_disk_shares import KIB, SmallDisk, start
from tests.unit.volumes.disk.test_bin import binned, discard


class DiskWithBin(SmallDisk):
    """`free_percent` and `free_inodes` are what would be free without the bin."""

    @property
    def local(self):
        return self.node.agent.shared.local_volumes

    def measure(self, directory):
        space, inodes = super().measure(directory)
        entries = [tree.measure(entry.path) for entry in self.local.bin.entries()]
        return (
            Observation(space.available - sum(each.bytes for each in entries), space.capacity),
            Observation(inodes.available - 10 * len(entries), inodes.capacity),
        )

    def discard(self, claim, percent, age_days=0.5):
        return discard(self.local, claim, os.urandom(percent * 40 * KIB), age_days)


@pytest.fixture
async def disk(tmp_path, monkeypatch, request):
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 120)
    for name in ("WAIT_SECONDS", "HOG_SCAN_SECONDS"):
        monkeypatch.setattr(f"knarr.volumes.node.bin_reclaimer.{name}", 120)
    async with TestNode(tmp_path, "hollow", eviction_hard=getattr(request, "param", None)) as node:
        made = DiskWithBin(node)
        monkeypatch.setattr("knarr.agent.node.disk_accounting.measure_filesystem", made.measure)
        await start(node, "scratch", 1000)
        await made.check(50)
        yield made


@pytest.mark.parametrize(
    ("disk", "free_percent"),
    [(None, 20), ({"nodefs.available": "10%"}, 15)],
    ids=["shares", "pressure"],
    indirect=["disk"],
)
@pytest.mark.parametrize("first", ["disk_monitor", "keeper"])
async def test_the_oldest_entries_go_instead_of_a_pod(disk, free_percent, first):
    for claim, age_days in (("b/middle", 2), ("a/new", 1), ("c/old", 3)):
        disk.discard(claim, 4, age_days)
    disk.node.agent.recorder.node = record = Mock()
    disk.free_percent = free_percent
    if first == "keeper":
        await disk.node.agent.keeper.check()
    assert await disk.check(free_percent) == [] and not disk.has_pressure
    assert binned(disk.local) == ["a/new"] and await disk.new_pod("scratch") == "Running"
    [old, middle] = (call.args[2] for call in record.call_args_list if call.args[1] == "VolumePurged")
    assert "c/old" in old and "b/middle" in middle and "low on space" in old


@pytest.mark.parametrize("disk", [None, {"nodefs.available": "10%"}], ids=["shares", "pressure"], indirect=True)
async def test_a_volume_stays_for_its_first_hour_on_a_full_disk(disk):
    disk.discard("a/earlier", 1, age_days=61 / 1440)
    disk.discard("a/recent", 1, age_days=50 / 1440)
    disk.discard("a/now", 1, age_days=0)
    disk.free_inodes = 30
    await disk.check(3)
    await disk.node.agent.bin_reclaimer.check([disk.local.default])
    assert binned(disk.local) == ["a/recent", "a/now"]


async def test_the_bin_gives_way_for_inodes(disk):
    for age_days in (2, 1):
        disk.discard(f"a/{age_days}", 0, age_days)
    disk.free_inodes = 65
    assert await disk.check(50) == [] and binned(disk.local) == ["a/1"]


async def test_pods_pay_once_the_bin_is_empty(disk):
    disk.discard("a/data", 2)
    assert await disk.check(8) == ["scratch"] and binned(disk.local) == []


@pytest.mark.parametrize("disk", [{"nodefs.available": "10%"}], indirect=True)
async def test_unused_images_go_before_the_bin(disk):
    disk.discard("a/data", 4)
    keeper, disk.free_percent = disk.node.agent.keeper, 12
    keeper.remove_garbage = AsyncMock(side_effect=lambda: setattr(disk, "free_percent", 30))
    await keeper.check()
    assert binned(disk.local) == ["a/data"] and not disk.has_pressure


async def test_a_hog_loses_its_own_entries_first(disk):
    disk.discard("modest/data", 4, age_days=2)
    disk.discard("hog/data", 12)
    assert await disk.check(28) == [] and binned(disk.local) == ["modest/data"]


@pytest.mark.parametrize("obstacle", ["held", "undeletable"])
async def test_an_entry_that_must_stay_does_not_prevent_eviction(disk, monkeypatch, obstacle):
    entry_id = disk.discard("a/data", 2)
    if obstacle == "held":
        disk.local.holds.renew(entry_id, "restored")
    else:
        monkeypatch.setattr(disk.local.bin, "delete", Mock(side_effect=PermissionError))
    assert await disk.check(10) == ["scratch"] and binned(disk.local) == ["a/data"]


@pytest.fixture
def slow_deletion(disk, monkeypatch):
    """Deletions from the bin last until this event is set."""
    may_end, delete = threading.Event(), disk.local.bin.delete
    monkeypatch.setattr(disk.local.bin, "delete", lambda entry: (may_end.wait(), delete(entry)))
    monkeypatch.setattr("knarr.volumes.node.bin_reclaimer.WAIT_SECONDS", 0.01)
    yield may_end
    may_end.set()


async def test_nothing_is_evicted_or_held_back_during_a_slow_deletion(disk, slow_deletion):
    disk.discard("a/data", 20)
    assert await disk.check(22) == await disk.check(21) == [] and not disk.has_pressure
    assert await disk.new_pod("scratch") == "Running"
    slow_deletion.set()
    await until(lambda: not binned(disk.local))
    assert await disk.check(21) == []


async def test_deleting_a_claim_does_not_lift_the_limits_of_a_namespace(disk, slow_deletion):
    disk.write("db", 2000)
    await disk.check(14)
    disk.discard("db/small", 1)
    await disk.check(14)
    assert "used up its share" in await disk.new_pod("db")


async def test_an_entry_that_becomes_deletable_during_the_scan_saves_the_pod(disk):
    accounting = disk.node.agent.disk_monitor.disk
    scan = accounting.usage_by_signal

    async def scan_and_add_an_entry(*arguments):
        usages = await scan(*arguments)
        disk.discard("a/data", 12)
        disk.free_percent += 12
        return usages

    accounting.usage_by_signal = scan_and_add_an_entry
    assert await disk.check(8) == [] and binned(disk.local) == []


async def test_the_bin_leaves_some_room_on_a_disk_without_thresholds(disk):
    for age_days in (2, 1):
        disk.discard(f"a/{age_days}", 4, age_days)
    disk.free_percent = 10
    await disk.node.agent.bin_reclaimer.check([disk.local.default])
    assert binned(disk.local) == ["a/1"]


@pytest.mark.parametrize("disk", [None, {"nodefs.available": "10%"}], indirect=True)
async def test_the_bin_and_the_pods_wait_while_loaded_images_are_collected(disk):
    disk.discard("a/data", 2)
    disk.node.agent.bin_reclaimer._reclaim_images = reclaim = Mock(return_value=True)
    assert await disk.check(8) == [] and binned(disk.local) == ["a/data"]
    reclaim.return_value = False
    assert await disk.check(8) == ["scratch"] and binned(disk.local) == []


async def test_an_image_remembers_only_its_last_namespaces(disk):
    accounting = disk.node.agent.disk_monitor.disk
    accounting.record_users(Mock(namespace=f"n{number}", image_ids=lambda: ["id"]) for number in range(150))
    assert list(accounting._image_users["id"]) == [f"n{number}" for number in range(50, 150)]
