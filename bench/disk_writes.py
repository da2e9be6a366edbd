"""What an idle master writes to its disk. Needs root, and mkfs.ext4.

Each host has its data directory on an ext4 of its own, on a loop device, and a real containerd. The figures are the
kernel's counters for that device, so they include the journal.
"""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.harness.results import Figure, Unavailable
from tests.support.clusters import eventually, logs
from tests.support.hosts import HostCluster, hosts
from tests.support.virtual_addresses import Site

DISK_BYTES = 8 << 30
SECTOR_BYTES = 512
CALM_SECONDS = 30
WATCH_SECONDS = 120
WRITEBACK_SECONDS = 30
"""By default, Linux writes changed pages after this time. The benchmark forces that on any machine."""
DAY_SECONDS = 86_400
NO_BACKUPS = ("--snapshot-schedule-cron", "none")
"""One of the two daily backups would count 720 times if it fell into a measurement."""


class Written(NamedTuple):
    bytes: float
    flushes: float


class Disk(NamedTuple):
    folder: Path
    device: str

    def written(self) -> Written:
        """Source: Documentation/block/stat.rst of Linux."""
        fields = Path("/sys/block", self.device, "stat").read_text().split()
        return Written(int(fields[6]) * SECTOR_BYTES, int(fields[15]))


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextmanager
def new_disk(folder: Path) -> Iterator[Disk]:
    folder.mkdir(parents=True)
    image = folder.with_suffix(".image")
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    # Otherwise the kernel would initialize the file system during the measurement.
    output("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
    output("mount", "-o", "loop", image, folder)
    try:
        yield Disk(folder, Path(output("findmnt", "--noheadings", "--output", "SOURCE", folder)).name)
    finally:
        output("umount", "--lazy", folder)
        image.unlink()


def written_each_day(disks: Sequence[Disk], seconds: int) -> list[Written]:
    """Watch the disks for this long."""
    output("sync", "--file-system", *(each.folder for each in disks))
    before = [each.written() for each in disks]
    began = time.monotonic()
    for _ in range(seconds // WRITEBACK_SECONDS):
        time.sleep(WRITEBACK_SECONDS)
        output("sync", "--file-system", *(each.folder for each in disks))
    days = (time.monotonic() - began) / DAY_SECONDS
    pairs = zip(before, [each.written() for each in disks], strict=True)
    return [Written((last.bytes - first.bytes) / days, (last.flushes - first.flushes) / days) for first, last in pairs]


def watch(label: str, disks: Sequence[Disk]) -> list[Figure]:
    """The figures of the disk that gets the most."""
    time.sleep(CALM_SECONDS)
    most = max(written_each_day(disks, WATCH_SECONDS))
    return [Figure(label, "a day", {"GB": most.bytes / 1e9, "flushes": most.flushes})]


def start(host: HostCluster) -> None:
    done = host.up()
    assert done.code == 0, done.err + logs(host)


def join(first: HostCluster, host: HostCluster) -> None:
    command = first.knarr("token", "create", "--master", "--print-join-command").out.split()[1:]
    done = host.knarr(*command, "--node-name", host.node, *NO_BACKUPS)
    assert done.code == 0, done.err + logs(host)


def add_virtual_addresses(site: Site) -> None:
    first = site.masters[0]
    assert first.down().code == 0
    first.flags = ("--api-address", site.address(200), "--load-balancer-pool", site.address(201))
    start(first)
    site.expose("web")
    eventually(lambda: site.holders(200) and site.holders(201))


def measure(directory: Path) -> list[Figure]:
    if os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        raise Unavailable("loop devices need root, and mkfs.ext4 of the package e2fsprogs")
    with hosts(3) as [(namespace, address), *others], ExitStack() as stack:
        disks = [stack.enter_context(new_disk(directory / f"disk{number}")) for number in (1, 2, 3)]
        first = HostCluster(disks[0].folder / "knarr", address, 6443, "cri", node="m1", namespace=namespace)
        first.flags = NO_BACKUPS
        stack.callback(first.down, "--purge")
        start(first)
        figures = watch("one master", disks[:1])
        output("mount", "-o", "remount,lazytime", disks[0].folder)
        figures += watch("one master, mounted with `lazytime`", disks[:1])
        output("mount", "-o", "remount,nolazytime", disks[0].folder)

        site = Site([first], client="")
        for number, (disk, (namespace, address)) in enumerate(zip(disks[1:], others, strict=True), 2):
            host = HostCluster(disk.folder / "knarr", address, 6443, "cri", node=f"m{number}", namespace=namespace)
            stack.callback(host.down, "--purge")
            join(first, host)
            site.masters.append(host)
        figures += watch("three masters", disks)

        add_virtual_addresses(site)
        return figures + watch("three masters, with `api-address` and a Service in a pool", disks)
