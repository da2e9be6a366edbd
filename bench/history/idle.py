"""The memory and the disk writes of an idle master, with history on and off. Needs root, and mkfs.ext4.

Both run at once, each on a disk of its own as in disk_writes.py, and with a hollow node. They get some edits first,
because a history that has never been used needs less.
"""

import os
import shutil
import time
from contextlib import ExitStack
from pathlib import Path

from bench import disk_writes
from bench.harness.results import HISTORY_OFF, HISTORY_ON, Figure, Unavailable
from bench.history import writes
from bench.history.requests import send
from tests.support import objects, processes
from tests.support.sides import Knarr

FLAGS = {HISTORY_OFF: ("--disable", "history"), HISTORY_ON: ()}
EDIT_BATCHES = 10
CALM_SECONDS = 45  # The history syncs its last block within 40 s.
WATCH_SECONDS = 60


def file_versions(folder: Path) -> set[tuple[Path, int]]:
    return {(each, each.stat().st_mtime_ns) for each in folder.rglob("*")}


def measure(directory: Path) -> list[Figure]:
    if os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        raise Unavailable("loop devices need root, and mkfs.ext4 of the package e2fsprogs")
    with ExitStack() as stack:
        disks, sides = {}, {}
        for number, (name, flags) in enumerate(FLAGS.items(), 1):
            disks[name] = stack.enter_context(disk_writes.new_disk(directory / name.replace(" ", "-")))
            side = Knarr(disks[name].folder / "knarr", (*flags, *disk_writes.NO_BACKUPS))
            side.address = f"127.0.0.{25 + number}"  # Each agent needs port 10250.
            sides[name] = stack.enter_context(side.running())
        for side in sides.values():
            with side.connect() as client:
                objects.prepare_namespace(client)
                send(client, writes.create_config_maps())
                for turn in range(EDIT_BATCHES):
                    send(client, writes.edit_config_maps(client, turn))
        time.sleep(CALM_SECONDS)
        history = sides[HISTORY_ON].folder / "history"
        files = file_versions(history)
        assert files, "the history has no files"
        written = dict(zip(disks, disk_writes.written_each_day(list(disks.values()), WATCH_SECONDS), strict=True))
        memory = {name: processes.resident_bytes(side.serving(), "Rss") / processes.MB for name, side in sides.items()}
        return [
            Figure("memory of the server", "MB", memory),
            Figure("disk writes", "GB a day", {name: each.bytes / 1e9 for name, each in written.items()}),
            Figure("flushes", "a day", {name: each.flushes for name, each in written.items()}),
            Figure("files of the history that changed", "", {HISTORY_ON: len(file_versions(history) - files)}),
        ]
