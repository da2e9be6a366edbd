"""Faults of the disks of volumes and backups. Each gets a cluster of its own, with real containers."""

import json
import os
import shutil
from pathlib import Path

from tests.cluster.diagnosis.manifests import deployment, mounting
from tests.manual.faults.applications import await_rollout, runs
from tests.manual.faults.site import Host, check
from tests.manual.faults.trial import Trial
from tests.support.clusters import run
from tests.support.local_volumes import directory_of, stateful_set
from tests.support.polling import eventually

CLAIM = "default/data-db-0"
EVERY_MINUTE = "* * * * *"
INODES = 1000


def _start_database(master: Host) -> None:
    master.apply(json.loads(stateful_set("db")))
    await_rollout(master, "statefulset/db")
    assert _can_write(master)


def _can_write(master: Host) -> bool:
    return runs(master, "db-0", "head -c 100000 /dev/zero >$(mktemp -p /data)")


def _host_with_backups(trial: Trial) -> tuple[Host, Path, Path]:
    """Returns the master, the disk of both kinds of backups, and its mount point."""
    disk = trial.site.add_disk("size=512m")
    mount = trial.site.add_mount(disk)
    master = trial.site.add_host(
        f"--snapshot-dir={mount / 'snapshots'}",
        f"--snapshot-schedule-cron={EVERY_MINUTE}",
        f"--volume-backup-dir={mount / 'volumes'}",
        f"--volume-backup-schedule-cron={EVERY_MINUTE}",
    )
    _start_database(master)
    _back_up(master)
    trial.site.observe(master)
    trial.begin()
    return master, disk, mount


def _back_up(master: Host) -> None:
    """Both hints say to try again by hand."""
    master.succeeds("snapshot", "save")
    master.succeeds("volume", "backup", CLAIM)


def backup_disk_is_unmounted(trial: Trial) -> None:
    master, disk, mount = _host_with_backups(trial)
    check("umount", "--lazy", mount)
    trial.expect_fault("ClusterBackupFailing", "Node", master.node)
    assert not os.listdir(mount), "a backup went into the empty mount point"
    check("mount", "--bind", disk, mount)
    _back_up(master)
    trial.expect_end()


def backup_disk_is_read_only(trial: Trial) -> None:
    master, _, mount = _host_with_backups(trial)
    _remount(mount, "ro")
    trial.expect_fault("ClusterBackupFailing", "Node", master.node)
    _remount(mount, "rw")
    _back_up(master)
    trial.expect_end()


def _remount(mount: Path, mode: str) -> None:
    """This affects the whole file system, and so the pods' mounts of it too. It fails while a file is being written."""
    eventually(lambda: run("mount", "-o", f"remount,{mode}", mount).code == 0, step=1)


def volume_fills_the_data_disk(trial: Trial) -> None:
    disk = trial.site.add_disk("size=1g")
    master = trial.site.add_host(disk=disk)
    _start_database(master)
    volume = directory_of(master, CLAIM)
    trial.site.observe(master)
    trial.begin()
    usage = shutil.disk_usage(disk)
    check("fallocate", f"--length={usage.free - usage.total // 20}", volume / "fill")  # up to 95 %
    trial.expect_fault("NamespaceBeyondShare", "Node", master.node)
    (volume / "fill").unlink()
    trial.expect_end(lambda: _can_write(master))


def _host_with_volumes_disk(trial: Trial) -> tuple[Host, Path]:
    disk = trial.site.add_disk(f"size=64m,nr_inodes={INODES}")
    master = trial.site.add_host(f"--volumes-dir={disk}")
    _start_database(master)
    trial.site.observe(master)
    trial.begin()
    return master, disk


def volumes_disk_is_full(trial: Trial) -> None:
    master, _ = _host_with_volumes_disk(trial)
    assert not runs(master, "db-0", "cat /dev/zero >/data/fill")
    trial.expect_fault("DiskFull", "Node", master.node, harm=lambda: not _can_write(master))
    assert runs(master, "db-0", "rm /data/fill")
    trial.expect_end(lambda: _can_write(master))


def volumes_disk_has_no_inodes(trial: Trial) -> None:
    master, _ = _host_with_volumes_disk(trial)
    assert not runs(master, "db-0", f"mkdir /data/fill && cd /data/fill && touch $(seq {INODES})")
    trial.expect_fault("DiskOutOfInodes", "Node", master.node, harm=lambda: not _can_write(master))
    assert runs(master, "db-0", "rm -r /data/fill")
    trial.expect_end(lambda: _can_write(master))


def volumes_disk_is_read_only(trial: Trial) -> None:
    master, disk = _host_with_volumes_disk(trial)
    _remount(disk, "ro")
    trial.expect_fault("DiskReadOnly", "Node", master.node, harm=lambda: not _can_write(master))
    _remount(disk, "rw")
    trial.expect_end(lambda: _can_write(master))


def volume_has_io_errors(trial: Trial) -> None:
    """A loop device fails its writes when its sparse image cannot grow. The file system on it still looks healthy."""
    disk, backing = trial.site.add_block_disk()
    master = trial.site.add_host()
    master.apply(deployment(**mounting({"hostPath": {"path": str(disk)}})))
    await_rollout(master)
    trial.site.observe(master)
    trial.begin()

    def can_sync() -> bool:
        return runs(master, "deployment/web", "dd if=/dev/urandom of=$(mktemp -p /files) bs=1M count=2 conv=fsync")

    run("dd", "if=/dev/zero", f"of={backing / 'fill'}", "bs=1M", "count=64")
    trial.expect_fault("DiskFailing", "Node", master.node, harm=lambda: not can_sync())
    master.ok("delete", "deployment/web")
    trial.expect_end()
