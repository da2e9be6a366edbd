"""Compares each local volume's size with its claim's request. Reports the result as metrics, and records an Event when
a volume exceeds its request.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from knarr.agent.events import NodeRecorder
from knarr.agent.volumes.disk_queue import SCAN_THREADS, in_disk_thread
from knarr.client import ApiError
from knarr.client.protocol import Client
from knarr.client.resources import PERSISTENT_VOLUMES
from knarr.kits.prometheus import Family, Sample
from knarr.kits.tasks import report_healthy
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.ticks import until_tick
from knarr.volumes.disk.local_volumes import LocalVolumes, Record
from knarr.volumes.disk.sizes import VolumeSizes

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 30.0
REQUEST_SECONDS: Final = 300.0
"""How often the request of a claim in use is read again, because the claim may have been expanded."""
REARM_FRACTION: Final = 0.9
"""A volume must shrink below this fraction of its request before it can get another Event."""


class _Reading(NamedTuple):
    record: Record
    used: int


class VolumeMeter:
    """Measures the local volumes.

    is_in_use(NAMESPACE/NAME): whether a pod of this node has the claim. Only then may the node read the claim's
    PersistentVolume from the API.
    """

    def __init__(
        self,
        client: Client,
        volumes: LocalVolumes,
        sizes: VolumeSizes,
        recorder: NodeRecorder,
        is_in_use: Callable[[str], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._client, self._recorder, self._clock = client, recorder, clock
        self._volumes, self._sizes, self._is_in_use = volumes, sizes, is_in_use
        self._readings: dict[str, _Reading] = {}  # by volume
        self._requested_at: dict[str, float] = {}
        self._warned: dict[str, str] = {}  # Overrides `Record.exceeded`, which cannot be saved if the disk is full.

    async def run(self) -> None:
        while True:
            await self.check()
            report_healthy()
            await asyncio.sleep(until_tick(CHECK_SECONDS))

    async def check(self) -> None:
        """Scan the directories that are due, one at a time, and compare all volumes. Raises OSError."""
        for directory in await in_disk_thread(self._due_directories):
            await in_disk_thread(partial(self._sizes.measure, directory), SCAN_THREADS)
        readings = await in_disk_thread(self._read)
        self._requested_at = {name: at for name, at in self._requested_at.items() if name in readings}
        self._warned = {name: size for name, size in self._warned.items() if name in readings}
        self._readings = {name: await self._compare(name, reading) for name, reading in readings.items()}

    def metrics(self) -> list[Family]:
        used, requested = [], []
        for name, reading in self._readings.items():
            namespace, _, claim = reading.record.claim.partition("/")
            labels = {"namespace": namespace, "persistentvolumeclaim": claim, "persistentvolume": name}
            used.append(Sample(labels, reading.used))
            if reading.record.size_bytes:
                requested.append(Sample(labels, reading.record.size_bytes))
        return [
            Family("knarr_volume_used_bytes", "gauge", "What the files of a local volume use.", used),
            Family("knarr_volume_requested_bytes", "gauge", "What the claim of a local volume requests.", requested),
        ]

    def _due_directories(self) -> list[Path]:
        volumes = dict.fromkeys(map(self._volumes.expected, self._volumes.names()))
        return self._sizes.due(volumes, [entry.path for entry in self._volumes.bin.entries() if entry.is_whole])

    def _read(self) -> dict[str, _Reading]:
        readings = {}
        for name in self._volumes.names():
            record, size = self._volumes.record(name), self._sizes.last(self._volumes.expected(name))
            if record is not None and record.claim and size is not None:
                readings[name] = _Reading(record, size.bytes)
        return readings

    async def _compare(self, name: str, reading: _Reading) -> _Reading:
        saved, used = reading
        record = replace(saved, exceeded=self._warned.get(name, saved.exceeded))
        is_outdated = self._clock() - self._requested_at.get(name, -math.inf) >= REQUEST_SECONDS
        if (is_outdated or _has_passed_request(record, used)) and self._is_in_use(record.claim):
            record = await self._with_current_request(name, record)
        if _has_passed_request(record, used):
            self._warn(name, record, used)
            record = replace(record, exceeded=record.size)
        elif used < record.size_bytes * REARM_FRACTION:
            record = replace(record, exceeded="")
        self._warned[name] = record.exceeded
        if record != saved:
            try:
                await in_disk_thread(partial(self._volumes.replace_record, name, saved, record))
            except OSError as error:
                log.warning("could not record a volume", extra={"volume": name, "error": error})
        return _Reading(record, used)

    async def _with_current_request(self, name: str, record: Record) -> Record:
        self._requested_at[name] = self._clock()
        with suppress(ApiError):  # The recorded request is used meanwhile.
            current = Record.of((await self._client.get(PERSISTENT_VOLUMES, name))["spec"])
            return replace(record, size=current.size)
        return record

    def _warn(self, name: str, record: Record, used: int) -> None:
        text = (
            f"The volume uses {format_bytes(used)}, which is more than the {record.size} that its claim requests."
            " Nothing limits it, so it can fill the node's disk: delete files, or raise the request"
        )
        uid = record.claim_uid or name.removeprefix("pvc-")  # Earlier releases recorded no uid.
        self._recorder.claim(record.claim, uid, "Warning", "VolumeExceedsRequest", text)


def _has_passed_request(record: Record, used: int) -> bool:
    """Whether a volume exceeds its request, and no Event has reported this yet."""
    return 0 < record.size_bytes < used and record.exceeded != record.size
