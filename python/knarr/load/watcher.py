"""Samples the CPU time and memory of the server's processes during a run, and scrapes its metrics before and after."""

import asyncio
import os
import time
from collections.abc import Sequence
from typing import Any, Final

from knarr.client.http import HttpClient
from knarr.load import server_metrics
from knarr.load.leader import control_plane_addresses
from knarr.load.processes import ProcessMeter, RoleProcess, find_control_plane
from knarr.load.report import HARNESS
from knarr.load.slo import LatencyRecorder

_SAMPLE_SECONDS: Final = 1.0
_SCRAPE_SECONDS: Final = 5.0  # the interval for scraping /metrics if the processes are not on this machine
_REMOTE: Final = RoleProcess("server, by its /metrics", 0)


class ServerMonitor:
    def __init__(self, client: HttpClient, recorder: LatencyRecorder) -> None:
        self._client = client
        self._recorder = recorder
        self._harness = [RoleProcess(HARNESS, os.getpid())]
        self._meter: ProcessMeter | None = None
        self._before: server_metrics.MetricsScrape | None = None
        self._after: server_metrics.MetricsScrape | None = None
        self._task: asyncio.Task[None] | None = None

    @property
    def started(self) -> bool:
        return self._task is not None

    async def start(self, children: Sequence[int]) -> None:
        """Find the processes and take the first sample. The run's clock starts then. children: the harness's pids."""
        self._harness += [RoleProcess(HARNESS, pid) for pid in children]
        found = await self._find_processes()
        self._before = await server_metrics.scrape(self._client)
        self._recorder.restart()
        self._meter = ProcessMeter(self._recorder.began)
        self._meter.sample([*found, *self._harness])
        if not found and self._before is not None:
            self._meter.add(_REMOTE, self._recorder.began, self._before.cpu, self._before.memory)
        self._task = asyncio.create_task(self._watch(self._meter, found))

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._after = await server_metrics.scrape(self._client)

    def served(self) -> list[dict[str, Any]]:
        """Latencies as counted by the server."""
        if self._before is None or self._after is None:
            return []
        return server_metrics.latency_rows(self._before, self._after, self._recorder.own_limits)

    def processes(self) -> list[dict[str, Any]]:
        return self._meter.rows() if self._meter is not None else []

    async def _watch(self, meter: ProcessMeter, found: list[RoleProcess]) -> None:
        try:
            while True:
                await asyncio.sleep(_SAMPLE_SECONDS if found else _SCRAPE_SECONDS)
                if not meter.sample([*found, *self._harness]):
                    found = await self._find_processes() or found
                if not found and (metrics := await server_metrics.scrape(self._client)) is not None:
                    meter.add(_REMOTE, time.monotonic(), metrics.cpu, metrics.memory)
        finally:
            meter.sample([*found, *self._harness])

    async def _find_processes(self) -> list[RoleProcess]:
        try:
            addresses = await control_plane_addresses(self._client)
        except OSError:
            return []
        found = await asyncio.to_thread(find_control_plane, addresses)
        return [each for each in found if each.pid != os.getpid()]
