"""Makes a point-in-time backup of the volumes that a set of pods shares.

    a pod has a hook?  yes: run it, read the volumes                                    hook
    read them while the pods run. Did anything change meanwhile?  no                    unchanged
    freeze the pods, read what has changed, thaw them. In time?  yes                    frozen
    read them once more while the pods run                                              live

Each pass makes a snapshot whose tag names the consistency that the pass aims for. The master keeps the snapshots in
memory, and stores only those that the result names. So a repository never has a snapshot with a wrong tag, and a crash
leaves none behind.
"""

import asyncio
import json
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from knarr.agent.host.freezer import Freezer
from knarr.agent.pods.podspec import cgroup
from knarr.agent.pods.worker import PodWorker
from knarr.agent.volumes import in_disk_thread
from knarr.kits import restic
from knarr.kits.system.programs import ProgramResult
from knarr.kits.text.byte_sizes import format_bytes
from knarr.volumes.conventions.backups import Consistency
from knarr.volumes.disk import changes
from knarr.volumes.disk.local_volumes import Lineage, Record
from knarr.volumes.node.jobs import pod_options
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node
from knarr.volumes.node.jobs.unread_files import UnreadFiles
lazy from knarr.volumes.node.jobs import messages

log = logging.getLogger(__name__)

SOME_FILES_UNREAD: Final = 3  # an exit code of restic
_WITHOUT_FOLLOWING_LINKS: Final = (
    *("unshare", "--mount", "--propagation", "slave", "sh", "-c"),
    'mount --bind "$0" "$0" && mount -o remount,bind,nosymfollow "$0" 2>/dev/null; exec "$@"',
)
"""restic opens files by their paths, so a running pod could lead it into the host by replacing a directory with a link.
From Linux 5.10 on, this mount prevents that."""
_READS_INDEX: Final = b"GET /index/ "
"""restic sends this after it has derived its key and taken its lock, and before it reads any file of the volume."""


@dataclass(slots=True)
class _Source:
    """A volume that is being backed up."""

    name: str
    claim: str
    directory: Path
    tags: list[str]
    since: int = 0
    before: changes.Survey = field(default_factory=changes.Survey)
    is_incomplete: bool = False  # whether the last pass has missed files


class _NotFrozen(Exception):
    """The pods could not be kept frozen for a whole pass."""


class VolumeBackup:
    def __init__(self, node: Node, job: Job[messages.BackupRequest]) -> None:
        self._node = node
        self._job = job
        self._sources: list[_Source] = []
        self._version = restic.VERSION_MIN
        self._frozen_seconds = 0.0
        self._as_of = 0.0  # The last pass includes every write made before this time.

    async def run(self) -> messages.BackupOutcome:
        """Run the backup. Returns its consistency, and the id of each volume's snapshot.

        Raises JobError, ResticError, OSError.
        """
        self._version = await restic.require_version(f"node {self._node.name}")
        self._sources = [await self._open(each) for each in self._job.request["volumes"]]
        users = self._users()
        limit = min(map(pod_options.freeze_limit, users), default=0.0)
        if hooked := list(filter(pod_options.has_hook, users)):
            self._job.report("running the hook")
            self._as_of = time.time()  # A hook's dump reflects the data at the hook's start.
            for worker in hooked:
                await pod_options.run_hook(self._node.runtime, worker)
            return self._result("hook", (await self._read_live("hook"))[0])
        snapshots, has_changed = await self._read_live("unchanged")
        if not has_changed:
            return self._result("unchanged", snapshots)
        try:
            return await self._read_without_writers(limit if users else pod_options.FREEZE_SECONDS_DEFAULT)
        except _NotFrozen as cause:
            self._as_of = time.time()
            return self._result("live", (await self._read_live("live"))[0], problem=str(cause))

    async def _open(self, volume: messages.BackupVolume) -> _Source:
        name = volume["name"]
        directory = await self._node.directory_of(name)
        record = await in_disk_thread(partial(self._node.volumes.record, name)) or Record()
        lineage = await in_disk_thread(partial(Lineage.of, directory, record))
        tags = [*volume["tags"], f"origin={lineage.origin}", f"series={lineage.series}"]
        return _Source(name, volume["claim"], directory, tags)

    def _users(self) -> list[PodWorker]:
        users = {user.uid: user for each in self._sources for user in self._node.users(each.name, each.claim)}
        return list(users.values())

    def _result(self, consistency: Consistency, snapshots: dict[str, str], problem: str = "") -> messages.BackupOutcome:
        return {
            "consistency": consistency,
            "snapshots": snapshots,
            "frozen_seconds": self._frozen_seconds,
            "as_of": self._as_of,
            "problem": problem,
        }

    async def _read_live(self, consistency: Consistency) -> tuple[dict[str, str], bool]:
        """Read the volumes while the pods run. Returns the snapshots, and whether anything changed or was missed."""
        for source in self._sources:
            source.since = await in_disk_thread(partial(changes.sync, source.directory))
            source.before = await in_disk_thread(partial(changes.survey, source.directory))
        snapshots = {source.name: await self._read(source, consistency) for source in self._sources}
        if consistency == "unchanged":
            self._as_of = time.time()
        return snapshots, await self._mark_changes() or any(source.is_incomplete for source in self._sources)

    async def _mark_changes(self) -> bool:
        marks = (partial(changes.mark_changed_files, each.directory, each.before, each.since) for each in self._sources)
        return any(await asyncio.gather(*map(in_disk_thread, marks)))

    async def _read_without_writers(self, limit: float) -> messages.BackupOutcome:
        """One pass in which no pod can write. Raises _NotFrozen."""
        try:
            async with self._node.renewing((each.name for each in self._sources), "backed up"):
                if self._users():
                    return self._result("frozen", await self._read_frozen(limit))
                # Wait, so that the change times that `mark_changed_files` has set do not count as new changes.
                await asyncio.sleep(changes.TIME_MARGIN_NS / 1e9)
                snapshots, has_changed = await self._read_live("unchanged")
                if has_changed:
                    raise _NotFrozen("a process outside the cluster writes to the volume")
                return self._result("unchanged", snapshots)
        finally:
            for source in self._sources:
                self._node.release(source.name, source.claim)

    async def _read_frozen(self, limit: float) -> dict[str, str]:
        """Start restic for all volumes, and freeze the pods only when every restic process is about to read."""
        if not limit:
            raise _NotFrozen("")  # The pod has asked not to be frozen.
        all_ready = asyncio.Barrier(len(self._sources) + 1)
        may_read = asyncio.Event()

        async def wait_for_freeze() -> None:
            await all_ready.wait()
            await may_read.wait()

        passes = [asyncio.create_task(self._read(source, "frozen", wait_for_freeze)) for source in self._sources]
        ready = asyncio.create_task(all_ready.wait())
        try:
            ended, _ = await asyncio.wait([ready, *passes], return_when=asyncio.FIRST_COMPLETED)
            for early in ended - {ready}:
                early.result()
                raise _NotFrozen("this version of restic did not wait for the freeze")
            snapshots = await self._while_frozen(limit, may_read, passes)
        finally:
            for task in (ready, *passes):
                task.cancel()
            await asyncio.gather(ready, *passes, return_exceptions=True)
        await self._mark_changes()
        return dict(zip((source.name for source in self._sources), snapshots, strict=True))

    async def _while_frozen(
        self, limit: float, may_read: asyncio.Event, passes: Sequence[asyncio.Task[str]]
    ) -> list[str]:
        users = self._users()
        began = time.monotonic()
        assert self._node.cgroups is not None  # Only real pods use a volume.
        paths = [cgroup(user.pod, self._node.facts()) for user in users]
        freezer = Freezer.of(self._node.cgroups)
        try:
            async with AsyncExitStack() as stack, asyncio.timeout(limit):
                for user in users:
                    stack.enter_context(user.probe_pause.hold())
                try:
                    await stack.enter_async_context(freezer.freeze(paths))
                except OSError as error:
                    raise _NotFrozen(f"its pods cannot be frozen: {error}") from None
                for user, path in zip(users, paths, strict=True):
                    # This happens if the runtime has started the pod with another cgroup driver than it reports.
                    if user.is_running() and not freezer.has_processes(path):
                        raise _NotFrozen(f"pod {user.name} runs outside its cgroup, and cannot be frozen")
                self._as_of = time.time()
                may_read.set()
                return await asyncio.gather(*passes)
        except TimeoutError:
            raise _NotFrozen(f"its pods would have been frozen for more than {limit:g} s") from None
        finally:
            self._frozen_seconds = time.monotonic() - began
            pods = [user.name for user in users]
            log.info("pods were frozen for a backup", extra={"pods": pods, "seconds": round(self._frozen_seconds, 2)})

    async def _read(
        self, source: _Source, consistency: Consistency, before_reading: Callable[[], Awaitable[None]] | None = None
    ) -> str:
        """Run restic once, and return the id of its snapshot."""
        snapshot = ""
        waiting = None

        async def gate(piece: bytes) -> None:
            nonlocal waiting
            if before_reading is not None and piece.startswith(_READS_INDEX):
                waiting = waiting or asyncio.ensure_future(before_reading())  # restic may repeat the request.
                await waiting

        def on_line(line: str) -> None:
            nonlocal snapshot
            with suppress(ValueError):
                message = json.loads(line)
                snapshot = message.get("snapshot_id", snapshot)
                if message.get("message_type") == "status":
                    step = "reading the changes" if consistency in ("frozen", "live") else "reading"
                    done = min(message.get("bytes_done", 0), source.before.length)
                    self._job.report(f"{step}: {format_bytes(done)} of {format_bytes(source.before.length)}")

        tags = [
            *source.tags,
            f"consistency={consistency}",
            f"used={source.before.used}",
            f"files={source.before.files}",
            f"length={source.before.length}",
        ]
        arguments = ["backup", "--json", "--one-file-system", "--cleanup-cache", "--host", self._node.name]
        arguments += [f"--tag={tag}" for tag in tags]
        if self._version >= (0, 15):
            arguments.append("--no-scan")
        request = self._job.request
        wrapper = (*_WITHOUT_FOLLOWING_LINKS, str(source.directory)) if self._node.config.real else ()
        unread = UnreadFiles(source.directory)
        async with self._job.local_port(source.name, gate) as port:
            cache = self._node.restic_cache / source.name
            program = restic.Restic(port, request["token"], request["password"], cache, wrapper)
            # Pass the directory by name, from its parent: `restic backup .` would lose the directory's owner and mode.
            arguments += ["--", source.directory.name]
            ended = await program.run(arguments, on_line, source.directory.parent, unread.add)
        source.is_incomplete = ended.code == SOME_FILES_UNREAD and unread.count > 0
        if not snapshot or (ended.code and (consistency == "frozen" or not source.is_incomplete)):
            raise self._failure(ended)
        # An incomplete `unchanged` snapshot is discarded, and the next pass reads the missed files.
        is_kept_incomplete = source.is_incomplete and consistency != "unchanged"
        if is_kept_incomplete and (error := await in_disk_thread(unread.first_failure)):
            raise self._failure(ProgramResult(ended.code, [error]))
        return snapshot

    def _failure(self, ended: ProgramResult) -> JobError:
        return JobError(f"on node {self._node.name}, {restic.describe_failure('backup', ended)}")
