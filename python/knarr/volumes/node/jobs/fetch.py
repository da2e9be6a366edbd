"""Restores a backup into an entry of the bin. A later job installs that entry as the volume."""

import asyncio
import os
import stat
import subprocess
from functools import partial
from pathlib import Path
from typing import Final

from knarr.agent.volumes import in_disk_thread
from knarr.kits import restic, tree
from knarr.kits.text.byte_sizes import format_bytes
from knarr.volumes.disk import changes
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node
lazy from knarr.volumes.node.jobs import messages

SPARSE_SINCE: Final = (0, 15)
SPARSE_FILE_BYTES_MIN: Final = 1 << 20
PROGRESS_SECONDS: Final = 2.0


async def fetch(node: Node, job: Job[messages.FetchRequest]) -> messages.NoResult:
    request = job.request
    volumes = node.volumes
    version = await restic.require_version(f"node {node.name}")
    is_sparse = version >= SPARSE_SINCE
    scratch_id = request["scratch"]
    # Purge what an earlier attempt has left, because restic would trust its half-written files.
    for earlier in (request["entry"], scratch_id):
        volumes.holds.release(earlier)
        await in_disk_thread(partial(volumes.purge, earlier))
    try:
        async with node.renewing((request["entry"], scratch_id), "restored"):
            scratch = await in_disk_thread(partial(volumes.begin_copy, scratch_id, request["claim"]))
            needed = request["used" if is_sparse else "length"]
            is_checked = request.get("is_room_checked", False)
            await in_disk_thread(partial(node.require_room, scratch, needed, request["claim"], is_checked))
            await _run_restic(node, job, scratch, is_sparse)
            copy = await in_disk_thread(partial(volumes.begin_copy, request["entry"], request["claim"]))
            await in_disk_thread(partial(_take_restored_directory, scratch, copy))
            if not is_sparse:
                job.report("looking for sparse files")
                await in_disk_thread(partial(_dig_holes, copy))
            await in_disk_thread(partial(changes.sync, copy))
    finally:
        volumes.holds.release(scratch_id)
        await asyncio.shield(in_disk_thread(partial(volumes.purge, scratch_id)))
    return {}


async def sparse(node: Node, _job: Job[object]) -> messages.SparseResult:
    """Whether `fetch` keeps sparse files sparse, so that their holes need no space."""
    return {"keeps_holes": await restic.require_version(f"node {node.name}") >= SPARSE_SINCE}


async def _run_restic(node: Node, job: Job[messages.FetchRequest], target: Path, sparse: bool) -> None:
    request = job.request
    first_error = ""  # `ended` has only the last lines, which may all be about retries.
    is_full = False

    def on_error(line: str) -> None:
        nonlocal first_error, is_full
        is_full = is_full or "no space left" in line
        if not first_error and (is_full or "error" in line.lower()) and "retrying" not in line:
            first_error = line

    async def report_progress() -> None:
        while True:
            job.report(f"restoring {format_bytes(request['used'])}: {format_bytes(job.received_bytes)} received")
            await asyncio.sleep(PROGRESS_SECONDS)

    reporting = asyncio.create_task(report_progress())
    try:
        async with job.local_port("repository") as port:
            program = restic.Restic(port, request["token"], request["password"], node.restic_cache)
            # Take no lock, so that the restore also works from a full or read-only repository. Use no cache, because
            # it could hide damage in the repository, or keep damaged data.
            arguments = ["restore", "--no-lock", "--no-cache", *(["--sparse"] if sparse else []), f"--target={target}"]
            ended = await program.run([*arguments, request["snapshot"]], on_error=on_error)
    finally:
        reporting.cancel()
    if ended.code or first_error:
        ended = ended._replace(errors=[first_error, *ended.errors])
        hint = f"free some space on node {node.name}, or choose another node" if is_full else ""
        raise JobError(f"on node {node.name}, {restic.describe_failure('restore', ended)}", hint)


def _take_restored_directory(scratch: Path, copy: Path) -> None:
    """Take the restored directory out of the scratch directory.

    restic restores the volume as a subdirectory, with the name that the directory had at the time of the backup.
    """
    names = os.listdir(scratch)
    if len(names) != 1 or not stat.S_ISDIR((scratch / names[0]).lstat().st_mode):
        raise JobError("this snapshot is not the backup of a volume", "restore it with restic itself")
    (scratch / names[0]).rename(copy)


def _dig_holes(directory: Path) -> None:
    """Make files sparse again, because restic 0.14 writes all their zeros."""
    for parent, name, status in tree.walk(directory):
        if not stat.S_ISREG(status.st_mode) or status.st_size < SPARSE_FILE_BYTES_MIN:
            continue
        with tree.open_file(name, parent) as file:
            descriptor = file.fileno()
            attributes = {key: os.getxattr(descriptor, key) for key in os.listxattr(descriptor)}
            command = ["fallocate", "--dig-holes", tree.descriptor_path(descriptor)]
            # A file system without holes refuses this, and the file stays as it is.
            subprocess.run(command, pass_fds=[descriptor], capture_output=True, check=False)
            if "security.capability" in attributes:  # The kernel removes this attribute from a file that is changed.
                os.setxattr(descriptor, "security.capability", attributes["security.capability"])
            os.utime(descriptor, ns=(status.st_atime_ns, status.st_mtime_ns))
