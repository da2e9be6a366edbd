"""Kills a backup or a restore before each of its changes to the file system in turn, and checks what is left.

usage: python kills.py backup|restore DATA_DIR STORE_FILE. It prints the number of steps. No server runs: STORE_FILE
stands for what it would save.
"""

import itertools
import os
import shutil
import signal
import sys
from collections.abc import Callable
from pathlib import Path

from knarr import _core
from knarr.cluster.backup import backup_state, backups, snapshots
from knarr.cluster.config import Config, load, saved_settings
from knarr.cluster.hosts.restore import restore_snapshot

SHARED = {"cluster_id": "0123456789"}
ABOUT = {"cluster": "1", "taken": "2026-01-01T00:00:00Z", "by": "a", "settings": SHARED}


def saving(store_file: Path) -> Callable[[Config], tuple[dict, Path]]:
    """In place of `snapshots.save_store`."""
    return lambda config: (ABOUT, Path(shutil.copy(store_file, config.paths.run / "snapshot-1")))


def is_killed(work: Callable[[], object], step: int) -> bool:
    """False if the work has fewer steps."""
    count = itertools.count()

    def hook(event: str, arguments: tuple) -> None:
        writes = event == "open" and arguments[2] & (os.O_WRONLY | os.O_RDWR)
        if (writes or event in ("os.rename", "os.remove", "os.mkdir", "os.rmdir")) and next(count) == step:
            os.kill(os.getpid(), signal.SIGKILL)

    if (child := os.fork()) == 0:
        sys.addaudithook(hook)
        work()
        os._exit(0)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, -signal.SIGKILL)
    return code != 0


def kill_backups(config: Config) -> int:
    """With a retention of one, so that every backup deletes the only other one."""
    backups.create_backup(config)
    step = 0
    while is_killed(lambda: backups.create_backup(config), step):
        assert Path(backup_state.read(config).backups[-1].path).exists(), step
        for file in config.paths.backups.glob("knarr-*"):
            snapshots.status(file)
        made = backups.create_backup(config)
        assert list(config.paths.backups.iterdir()) == [Path(made.path)], step
        assert list(config.paths.run.rglob("*")) == [config.paths.snapshot_scratch], step
        step += 1
    return step


def kill_restores(config: Config) -> int:
    file, target = Path(backups.create_backup(config).path), config.paths.data_dir.with_name("restored")

    def restore() -> None:
        restore_snapshot(
            str(target), file, {"node_name": "b", "node_ip": "127.0.0.1"}, lambda _text: None, take_over=True
        )

    step = 0
    while is_killed(restore, step):
        if not saved_settings(str(target)):
            restore()
        assert (target / "pki" / "ca.key").read_bytes() == (config.paths.pki / "ca.key").read_bytes(), step
        _core.Store.recover(target / "store", "b", "127.0.0.1:1")  # reads all of it, and starts no threads
        shutil.rmtree(target)
        step += 1
    return step


if __name__ == "__main__":
    snapshots.save_store = saving(Path(sys.argv[3]))
    print({"backup": kill_backups, "restore": kill_restores}[sys.argv[1]](load(sys.argv[2])))
