"""Goal: the sizes of local volumes are known at little cost, and a volume that passes its request is reported once.
Method: real files, and a clock that the test sets."""

import os
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.client.errors import Forbidden
from knarr.kits import tree
from knarr.kits.prometheus import render_text
from knarr.volumes.disk import sizes as volume_sizes
from knarr.volumes.disk.local_volumes import LocalVolumes, Record
from knarr.volumes.disk.sizes import VolumeSizes
from knarr.volumes.node.inventory import VolumeInventory
from knarr.volumes.node.meter import VolumeMeter

KIB = 1 << 10


class Node:
    """A node with one volume, whose claim requests 100Ki."""

    def __init__(self, data_dir: Path) -> None:
        self.local, self.recorder, self.client = LocalVolumes(data_dir), Mock(), AsyncMock()
        self.now, self.is_in_use = 0.0, True
        self.mount()
        self.expand("100Ki")
        self.restart()

    def mount(self) -> None:
        record = Record(claim="ns/data", claim_uid="uid", size="100Ki")
        self.directory = self.local.open(self.local.default / "pvc-1", record, was_created=False)

    def restart(self) -> None:
        self.sizes = VolumeSizes(lambda: self.now)
        self.meter = VolumeMeter(
            self.client, self.local, self.sizes, self.recorder, lambda _: self.is_in_use, lambda: self.now
        )

    def expand(self, size: str) -> None:
        self.client.get.return_value = {"spec": {"capacity": {"storage": size}}}

    async def events_at(self, size_kib: int, seconds: float = 60) -> int:
        """Resize the volume's file, let time pass, and return the number of Events so far."""
        (self.directory / "file").write_bytes(os.urandom(size_kib * KIB))
        self.now += seconds
        await self.meter.check()
        return self.recorder.claim.call_count

    async def listed_sizes(self) -> list[int | None]:
        found = await VolumeInventory(self.local, self.sizes, 0).read(with_sizes=True)
        return [item["used"] for item in (*found["volumes"], *found["bin"])]


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


async def test_each_crossing_of_the_request_gets_one_event(node: Node) -> None:
    assert [await node.events_at(size) for size in (96, 104, 200, 96, 104, 40, 104)] == [0, 1, 1, 1, 1, 1, 2]
    claim, uid, kind, reason, text = node.recorder.claim.call_args.args
    assert (claim, uid, kind, reason) == ("ns/data", "uid", "Warning", "VolumeExceedsRequest")
    assert "uses 104 KiB, which is more than the 100Ki" in text
    node.restart()
    node.mount()
    assert await node.events_at(104) == 2


async def test_a_full_disk_does_not_repeat_the_event(node: Node) -> None:
    node.local.replace_record = Mock(side_effect=OSError("no space"))
    assert [await node.events_at(104) for _ in range(2)] == [1, 1]


async def test_an_expanded_claim_is_compared_with_its_new_request(node: Node) -> None:
    await node.events_at(40)
    node.expand("200Ki")
    assert await node.events_at(160) == 0 and await node.events_at(204) == 1
    node.expand("300Ki")
    assert await node.events_at(204, seconds=300) == 1
    labels = '{namespace="ns",persistentvolumeclaim="data",persistentvolume="pvc-1"}'
    text = render_text(node.meter.metrics())
    assert f"knarr_volume_used_bytes{labels} {204 * KIB}" in text
    assert f"knarr_volume_requested_bytes{labels} {300 * KIB}" in text
    assert await node.events_at(304) == 2


@pytest.mark.parametrize("is_in_use", [False, True])
async def test_a_volume_that_cannot_be_read_from_the_api_has_its_recorded_request(node: Node, is_in_use: bool) -> None:
    node.is_in_use, node.client.get.side_effect = is_in_use, Forbidden(403, "Forbidden", "")
    assert await node.events_at(104) == 1 and node.client.get.called == is_in_use


async def test_a_steady_volume_costs_no_write_and_a_deleted_one_no_metric(node: Node) -> None:
    await node.events_at(104)
    node.local.replace_record = write = Mock()
    await node.events_at(108, seconds=3600)
    write.assert_not_called()
    node.local.remove("pvc-1", to_bin=True)
    await node.meter.check()
    assert "pvc-1" not in render_text(node.meter.metrics())


async def test_a_slow_scan_is_repeated_rarely(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    measure = tree.measure

    def measure_slowly(*arguments):
        node.now += 10
        return measure(*arguments)

    monkeypatch.setattr(tree, "measure", measure_slowly)
    await node.events_at(40)
    assert await node.events_at(104, seconds=1999) == 0
    assert await node.events_at(104, seconds=1) == 1


async def test_a_listing_measures_small_directories_and_remembers_large_ones(node: Node, monkeypatch) -> None:
    monkeypatch.setattr(volume_sizes, "QUICK_FILES_MAX", 3)
    for size_kib in (8, 16):
        (node.directory / "file").write_bytes(os.urandom(size_kib * KIB))
        assert await node.listed_sizes() == [size_kib * KIB]
    for name in "abc":
        (node.directory / name).touch()
    node.restart()
    assert await node.listed_sizes() == [None]
    await node.events_at(24)
    await node.events_at(32, seconds=1)
    node.local.remove("pvc-1", to_bin=True)
    assert await node.listed_sizes() == [24 * KIB]


async def test_a_missing_directory_has_no_size(node: Node) -> None:
    await node.events_at(8)
    node.directory.rename(node.directory.with_name("away"))
    assert await node.listed_sizes() == [None]
