"""The CPU time, memory and disk writes of an idle host, beside those of the last release. Needs root, and mkfs.ext4.

Both run at once, each in a network namespace and on a disk of its own as in disk_writes.py. Each has a pod that sleeps
with a local volume, and a DNS server that answers, so that every periodic check has something to look at.
"""

import os
import shutil
import socketserver
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from knarr.agent.daemons.containerd import import_images

from bench import disk_writes
from bench.harness.isolation import isolated
from bench.harness.results import KNARR, RELEASE, Figure, Unavailable, column
from bench.release import compile_python, release
from tests.peers.services.queries import Upstream
from tests.support import clusters, local_volumes, processes
from tests.support.hosts import HostCluster, hosts
from tests.support.sides import IGNORE_HOST_CONFIG, local_images

CALM_SECONDS = 45  # The history syncs its last block within 40 s.
WATCH_SECONDS = 180
MEMORY_SAMPLES = 9
ROLES = ("supervisor", "server", "controllers", "agent")


class Usage(NamedTuple):
    """CPU seconds since the start."""

    knarr: float
    containerd: float


def knarr(host: HostCluster, *arguments: str) -> None:
    done = host.kubectl(*arguments, "--data-dir", str(host.data_dir))
    if done.code:
        raise Unavailable(f"{host.program} {arguments[0]}: {done.out}{done.err}")


@contextmanager
def dns_server(address: str) -> Iterator[None]:
    with socketserver.UDPServer((address, 53), Upstream) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def start(host: HostCluster) -> None:
    knarr(host, "up", "--detach", "--node-name", host.node, "--node-ip", host.address, *host.flags)
    import_images(f"unix://{host.socket}", local_images())
    local_volumes.start(host, "idle", local_volumes.stateful_set("db"))


def containerd_of(host: HostCluster) -> int:
    [file] = host.data_dir.glob("agent/*/containerd.pid")
    return int(file.read_text().split()[0])


def usage(pids: list[int], containerd: int) -> Usage:
    """Programs that the roles have run count too."""
    return Usage(processes.cpu_seconds_with_ended_children(pids), processes.cpu_precise(containerd))


def watch(name: str, host: HostCluster, disk: disk_writes.Disk) -> list[Figure]:
    pids, containerd = [host.pid(role) for role in ROLES], containerd_of(host)
    before, began = usage(pids, containerd), time.monotonic()
    memory = []
    with ThreadPoolExecutor(1) as pool:
        writes = pool.submit(disk_writes.written_each_day, [disk], WATCH_SECONDS)
        for _ in range(MEMORY_SAMPLES):
            time.sleep(WATCH_SECONDS / MEMORY_SAMPLES)
            memory.append(processes.resident_bytes(pids))
        [written] = writes.result()
    after, seconds = usage(pids, containerd), time.monotonic() - began
    rows = [
        ("CPU", "% of a core", (after.knarr - before.knarr) / seconds * 100),
        ("CPU of containerd", "% of a core", (after.containerd - before.containerd) / seconds * 100),
        ("memory", "MB", median(memory) / processes.MB),
        ("disk writes", "GB a day", written.bytes / 1e9),
        ("flushes", "a day", written.flushes),
    ]
    return column(name, rows)


def measure(directory: Path) -> list[Figure]:
    if os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        raise Unavailable("loop devices need root, and mkfs.ext4 of the package e2fsprogs")
    compile_python(RELEASE)
    local_images()
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    programs = {RELEASE: release(), KNARR: clusters.KNARR}
    with hosts(len(programs)) as places, ExitStack() as stack, ThreadPoolExecutor(len(programs)) as pool:
        gateway = f"{places[0][1].rpartition('.')[0]}.1"
        stack.enter_context(dns_server(gateway))
        resolv_conf = directory / "resolv.conf"
        resolv_conf.write_text(f"nameserver {gateway}\n")
        flags = (*IGNORE_HOST_CONFIG, *disk_writes.NO_BACKUPS, f"--resolv-conf={resolv_conf}")
        sides, disks = [], []
        for program, (namespace, address) in zip(programs.values(), places, strict=True):
            disk = stack.enter_context(disk_writes.new_disk(directory / namespace))
            host = HostCluster(
                disk.folder / "knarr", address, 6443, "cri", flags, program=str(program), namespace=namespace
            )
            stack.callback(knarr, host, "down", "--purge")
            sides.append(host)
            disks.append(disk)
        list(pool.map(start, sides))
        time.sleep(CALM_SECONDS)
        figures = [figure for side in pool.map(watch, programs, sides, disks) for figure in side]
        for host in sides:
            knarr(host, "status")  # A host with a fault is not idle.
        old, new = (figure.values[name] for figure in figures if figure.label == "memory" for name in figure.values)
        return [*figures, Figure("more memory", "MB", {KNARR: new - old})]
