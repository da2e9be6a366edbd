"""Copies a volume, or an entry of the bin, from one node into the bin of another, with rsync.

The sending node runs rsync's daemon on a channel, read-only and confined to that directory. The master joins that
channel to a channel of the receiving node.
"""

import math
import os
import re
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from knarr.agent.volumes import in_disk_thread
from knarr.kits.system.paths import find_program
from knarr.kits.system.programs import run_program
from knarr.kits.text.byte_sizes import format_bytes
from knarr.volumes.disk import changes
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node
lazy from knarr.volumes.node.jobs import messages

OPTIONS: Final = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids", "--one-file-system"),
    *("--delete", "--modify-window=-1", "--info=progress2", "--no-motd"),
)
FILES_CHANGED_MEANWHILE: Final = (23, 24)  # exit codes of rsync
LISTED_TIMES_MAX: Final = 20_000
_PROGRESS: Final = re.compile(r"\s*([\d,]+)\s+\d+%")
_DAEMON: Final = """\
log file = /dev/null
reverse lookup = no
forward lookup = no
[volume]
path = {path}
read only = yes
numeric ids = yes
munge symlinks = no
auth users = knarr
secrets file = {secrets}
"""
_AS_ROOT: Final = "use chroot = yes\nuid = 0\ngid = 0\n"


async def prepare(node: Node, job: Job[messages.PrepareRequest]) -> messages.Measurement:
    """Measure the `source` of a transfer. Files that are written after the returned `since` must be compared again."""
    _require_rsync(node)
    directory = await node.directory_of(job.request["source"])
    since = await in_disk_thread(partial(changes.sync, directory))
    survey = await in_disk_thread(partial(changes.survey, directory))
    return {"since": since, "used": survey.used, "files": survey.files, "largest": survey.largest}


async def find_backdated(node: Node, job: Job[messages.BackdatedRequest]) -> messages.BackdatedTimes:
    """Find the files that changed in `source` after `since`, but whose modification times are older.

    Returns their modification times as `times`. If there are too many to list, returns only the `earliest`. Then any
    file with that time or a later one may have changed.
    """
    request = job.request
    directory = await node.directory_of(request["source"])
    async with node.renewing(request["held"], "moved"):
        times = await in_disk_thread(partial(changes.backdated_times, directory, request["since"]))
    return {"times": sorted(times)} if len(times) <= LISTED_TIMES_MAX else {"earliest": min(times)}


async def send(node: Node, job: Job[messages.SendRequest]) -> messages.SendResult:
    """Serve `source` to whoever has `token`. The volumes or entries in `held` stay held meanwhile."""
    request = job.request
    directory = await node.directory_of(request["source"])
    async with node.renewing(request["held"], "moved"):
        with tempfile.TemporaryDirectory(prefix="knarr-rsync-") as scratch:
            settings = _write_settings(Path(scratch), directory, request["token"])
            with closing(await job.open_channel("receiver")) as channel:
                channel.setblocking(True)
                ended = await run_program(["rsync", "--daemon", f"--config={settings}"], stdin=channel.fileno())
    return {"code": ended.code}  # The receiver gets the errors, and judges them.


async def receive(node: Node, job: Job[messages.ReceiveRequest]) -> messages.NoResult:
    """Run one rsync pass into the bin entry `entry`, which is a copy of `claim`.

    The source may change during the pass, unless the request is `final`.
    """
    _require_rsync(node)
    request = job.request

    def on_line(line: str) -> None:
        if match := _PROGRESS.match(line):
            done = format_bytes(int(match[1].replace(",", "")))
            job.report(f"copying: {done} of {format_bytes(request['used'])}" if request["used"] else f"copying: {done}")

    async with node.renewing([request["entry"]], "moved"):
        copy = await in_disk_thread(partial(node.volumes.begin_copy, request["entry"], request["claim"]))
        if request["used"]:
            present = await in_disk_thread(partial(changes.survey, copy))
            needed = request["used"] - present.used
            is_checked = request.get("is_room_checked", False)
            await in_disk_thread(partial(node.require_room, copy, needed, request["claim"], is_checked))
        times = set(request.get("times", ()))
        earliest = request.get("earliest", math.inf)
        if times or earliest < math.inf:
            await in_disk_thread(partial(changes.outdate_files, copy, lambda time: time in times or time >= earliest))
        async with job.local_port("sender") as port:
            arguments = ["rsync", *OPTIONS, f"rsync://knarr@127.0.0.1:{port}/volume/", f"{copy}/"]
            ended = await run_program(arguments, on_line, variables={"RSYNC_PASSWORD": request["token"]})
        if ended.code and (request["final"] or ended.code not in FILES_CHANGED_MEANWHILE):
            why = next(iter(ended.errors), f"exit code {ended.code}")
            hint = f"free some space on node {node.name}, or choose another node" if "No space left" in why else ""
            raise JobError(f"on node {node.name}, rsync failed: {why}", hint)
        if not request["final"]:
            await in_disk_thread(partial(changes.outdate_files, copy, lambda time: time >= request["since"]))
        await in_disk_thread(partial(changes.sync, copy))
    return {}


def _write_settings(scratch: Path, directory: Path, token: str) -> Path:
    secrets, link = scratch / "secrets", scratch / "volume"
    secrets.touch(0o600)
    secrets.write_text(f"knarr:{token}\n")
    link.symlink_to(directory)  # Use a link, because rsyncd.conf cannot express every path.
    confinement = _AS_ROOT if os.geteuid() == 0 else "use chroot = no\n"
    (settings := scratch / "rsyncd.conf").write_text(_DAEMON.format(path=link, secrets=secrets) + confinement)
    return settings


def _require_rsync(node: Node) -> None:
    if find_program("rsync") is None:
        raise JobError(f"rsync is not installed on node {node.name}", "install it there: `apt-get install rsync`")
