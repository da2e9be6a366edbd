"""Goal: the bin works on a disk of volumes that is really full, and keeps that disk usable. Method: a small tmpfs as
the `volumes-dir` of a hollow node."""

import asyncio
import errno
import itertools
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.volumes.disk.local_volumes import LocalVolumes

from tests.cluster.agent.node import TestNode
from tests.support.polling import until
from tests.unit.volumes.disk.test_bin import binned, create, discard

KIB = 1 << 10


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    (path := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1000k,nr_inodes=100", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", path], check=True)


@pytest.mark.parametrize("file_bytes", [0, 100 * KIB], ids=["inodes", "space"])
def test_a_volume_goes_into_the_bin_of_a_full_disk(tmp_path: Path, disk: Path, file_bytes: int) -> None:
    local = LocalVolumes(tmp_path / "data", disk)
    directory = create(local, "pvc-1")
    with pytest.raises(OSError, match=str(errno.ENOSPC)):
        for number in itertools.islice(itertools.count(), 200):
            (directory / str(number)).write_bytes(bytes(file_bytes))
    local.remove("pvc-1", to_bin=True)
    [entry] = local.bin.entries()
    assert entry.claim == "ns/data" and (entry.path / "file").read_bytes() == b"rows"
    assert local.purge(entry.id) and not any(entry.path.parent.iterdir())


async def test_only_the_bin_of_the_low_disk_gives_way(tmp_path: Path, disk: Path) -> None:
    async with TestNode(tmp_path / "data", "hollow", volumes_path=disk) as node:
        local, reclaimer = node.agent.shared.local_volumes, node.agent.bin_reclaimer
        for age_days in (2, 1):
            discard(local, f"a/{age_days}", bytes(200 * KIB), age_days)
        assert await reclaimer.make_room(["nodefs.available"], {"nodefs.available": "100%"}) == ["nodefs.available"]
        assert binned(local) == ["a/2", "a/1"]
        discard(LocalVolumes(node.config.data_dir), "a/elsewhere", age_days=3)
        watching = asyncio.create_task(reclaimer.run())
        try:
            create(local, "pvc-live", content=bytes(shutil.disk_usage(disk).free - 20 * KIB))
            await until(lambda: len(binned(local)) == 2 and not reclaimer.is_busy)
        finally:
            watching.cancel()
        assert binned(local) == ["a/elsewhere", "a/1"]
