"""Reports in a Node annotation which local volumes have a missing or replaced directory.

The annotation also tells when each unconfirmed volume was last written. See volumes/conventions/directories.py.

A round costs one `stat` for each healthy volume, and nothing on a node without volumes.
"""

import asyncio
import math
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from knarr.agent.volumes.disk_queue import SCAN_THREADS, in_disk_thread
from knarr.client.protocol import Client
from knarr.client.resources import NODES
from knarr.conventions.pod_claims import claim_names
from knarr.conventions.volume_reports import listed_volumes, unconfirmed_volumes
from knarr.kits import tree
from knarr.kits.objects import Object, annotations_of, at, name_of
from knarr.kits.system.presence import glob
from knarr.kits.tasks import Latch, report_healthy
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.ticks import until_tick
from knarr.volumes.conventions.directories import (
    DIRECTORIES_ANNOTATION,
    DirectoryReport,
    DirectoryState,
    directory_reports,
    format_reports,
)
from knarr.volumes.disk.local_volumes import LocalVolumes, Record, inode_of
lazy from knarr.agent.pods.worker import PodWorker

CHECK_SECONDS: Final = 15.0


class _Directory(NamedTuple):
    state: DirectoryState  # never `replaced`, which depends on the pods
    path: Path
    claim: str
    inode_number: int = 0
    since: float = math.inf  # A container that started before this time has mounted an earlier directory.


class VolumeWatch:
    """Checks the directories of the local volumes periodically.

    node: the Node as last seen. workers: the workers of all pods. changed: set when a task has changed a volume.
    """

    def __init__(
        self,
        client: Client,
        volumes: LocalVolumes,
        node: Callable[[], Object],
        workers: Callable[[], Sequence[PodWorker]],
        changed: Latch,
    ) -> None:
        self._client = client
        self._volumes = volumes
        self._node = node
        self._workers = workers
        self._changed = changed
        self._healthy: dict[str, _Directory] = {}
        self._unrecorded: set[str] | None = None
        self._written: dict[str, int] = {}
        self._is_closed = False

    def close(self) -> None:
        """End a scan, so that it does not delay the agent's exit."""
        self._is_closed = True

    async def run(self) -> None:
        while True:
            await self.check()
            report_healthy()
            # While a volume is reported, also wake up on changes, so that a restore clears the report at once.
            if DIRECTORIES_ANNOTATION in annotations_of(self._node()):
                await self._changed.wait(until_tick(CHECK_SECONDS))
            else:
                await asyncio.sleep(until_tick(CHECK_SECONDS))

    async def check(self) -> None:
        """Check the directories once, and update the Node's annotation. Raises ApiError, OSError."""
        node = self._node()
        listed = {name for name in listed_volumes(annotations_of(node)) if "@" not in name}
        if self._unrecorded is None:
            self._unrecorded = await in_disk_thread(self._find_unrecorded)
        names = listed | self._unrecorded
        directories = await in_disk_thread(partial(self._examine_all, names)) if names else {}
        self._unrecorded = {name for name in self._unrecorded - listed if directories[name].state == "present"}
        reports = dict.fromkeys(self._unrecorded, DirectoryReport())
        for name, directory in directories.items():
            if name not in self._healthy and name in listed:
                if report := self._judge(name, directory):
                    reports[name] = report
                else:
                    self._healthy[name] = directory
        unconfirmed = {each.name for each in unconfirmed_volumes("", annotations_of(node))} & listed
        await self._measure_writes({name: directories[name] for name in unconfirmed})
        earlier = directory_reports(node)
        for name in unconfirmed:
            if written := self._written.get(name) or earlier.get(name, DirectoryReport()).written:
                reports[name] = reports.get(name, DirectoryReport())._replace(written=written)
        if (text := format_reports(reports)) != annotations_of(node).get(DIRECTORIES_ANNOTATION, ""):
            patch = {"metadata": {"annotations": {DIRECTORIES_ANNOTATION: text or None}}}
            await self._client.patch(NODES, name_of(node), patch)

    def _find_unrecorded(self) -> set[str]:
        """The volume directories that have no record, for example because the host lost its records.

        Such a directory gets a new record when a pod starts with that volume.
        """
        return {path.name for path in glob(self._volumes.directory, "pvc-*")} - set(self._volumes.names())

    def _examine_all(self, names: Collection[str]) -> dict[str, _Directory]:
        self._healthy = {name: each for name, each in self._healthy.items() if name in names and _is_unchanged(each)}
        return {name: self._healthy.get(name) or self._examine(name) for name in names}

    def _examine(self, name: str) -> _Directory:
        record = self._volumes.record(name) or Record()
        path = self._volumes.expected(name)
        with suppress(OSError):  # A directory that cannot be opened is as good as absent.
            if copies := self._volumes.copies(name):
                path = copies[0]
                inode_number = os.stat(path).st_ino
                is_mounted = record.mounted_inode in ("", inode_of(path))
                since = seconds_or_zero(record.mounted_since) if is_mounted else math.inf
                return _Directory("present", path, record.claim, inode_number, since)
            if self._volumes.last_state_in_bin(name) is not None:
                return _Directory("binned", path, record.claim)
        return _Directory("absent", path, record.claim)

    def _judge(self, name: str, directory: _Directory) -> DirectoryReport | None:
        """The report on a volume's directory; None for a healthy volume."""
        users = self._users(name, directory) if directory.since else []
        pod = next((name_of(each) for each in users if _first_start(each, directory.claim) < directory.since), "")
        if directory.state == "present":
            return DirectoryReport("replaced", str(directory.path), pod) if pod else None
        return DirectoryReport(directory.state, str(directory.path), pod)

    def _users(self, name: str, directory: _Directory) -> list[Object]:
        return [dict(worker.pod) for worker in self._workers() if worker.uses_volume(name, directory.claim)]

    async def _measure_writes(self, unconfirmed: Mapping[str, _Directory]) -> None:
        """Scan each directory once, after its last pod has stopped."""
        unused = {
            name: each for name, each in unconfirmed.items() if each.state == "present" and not self._users(name, each)
        }
        self._written = {name: time for name, time in self._written.items() if name in unused}
        for name in unused.keys() - self._written.keys():
            with suppress(FileNotFoundError):  # The volume was restored or discarded meanwhile.
                self._written[name] = await in_disk_thread(partial(self._last_change, unused[name].path), SCAN_THREADS)

    def _last_change(self, directory: Path) -> int:
        """The time of a directory's last change, in Unix seconds, rounded up.

        Unlike a modification time, a change time cannot be set back.
        """
        top = directory.stat()
        # Use the top directory's mtime, because its ctime also changes on a rename, such as a restore from the bin.
        newest = top.st_mtime
        for entry in tree.walk(directory.resolve(), lambda entry: entry.status.st_dev == top.st_dev):
            if self._is_closed:
                break
            newest = max(newest, entry.status.st_ctime)
        return math.ceil(newest)


def _is_unchanged(directory: _Directory) -> bool:
    """Whether the path still leads to the same directory.

    Comparing inode numbers is enough, because a directory's number is not reused while a container has it mounted.
    """
    try:
        return os.stat(directory.path).st_ino == directory.inode_number
    except OSError:
        return False


def _first_start(pod: Object, claim: str) -> float:
    """The earliest start time of the running containers that mount the claim NAMESPACE/NAME, or infinity if none do."""
    spec = pod["spec"]
    volumes = {
        volume["name"]
        for volume in spec.get("volumes") or ()
        if claim_names({"metadata": pod["metadata"], "spec": {"volumes": [volume]}}) == [claim.partition("/")[2]]
    }
    mounting = {
        container["name"]
        for container in (*(spec.get("initContainers") or ()), *spec["containers"])
        if any(mount["name"] in volumes for mount in container.get("volumeMounts") or ())
    }
    statuses = [*(at(pod, "status", "initContainerStatuses") or ()), *(at(pod, "status", "containerStatuses") or ())]
    starts = (at(each, "state", "running", "startedAt") for each in statuses if each["name"] in mounting)
    return min(map(seconds_or_zero, filter(None, starts)), default=math.inf)
