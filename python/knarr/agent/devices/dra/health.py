"""The health of devices, as one instance of a driver reports it."""

import asyncio
from collections.abc import Callable, Iterable
from typing import NamedTuple

from .._messages.dra_pb2 import HealthResponse

DEFAULT_TIMEOUT_SECONDS = 30
DEVICES_MAX = 16384
MESSAGE_BYTES_MAX = 1024
"""The API rejects a status with a longer message."""
_STATUSES = {HealthResponse.HEALTHY: "Healthy", HealthResponse.UNHEALTHY: "Unhealthy"}


class Health(NamedTuple):
    status: str = "Unknown"
    message: str = ""


class HealthReports:
    """Keeps each report until its timeout. `changed` is called when a device's health changes or expires."""

    def __init__(self, changed: Callable[[], None]) -> None:
        self._changed = changed
        self._health: dict[tuple[str, str], Health] = {}  # by pool and device
        self._timers: dict[tuple[str, str], asyncio.TimerHandle] = {}

    def get(self, pool: str, device: str) -> Health | None:
        return self._health.get((pool, device))

    def update(self, reports: Iterable[HealthResponse.Report]) -> None:
        before = self._health.copy()
        for report in reports:
            key = report.device.pool_name, report.device.device_name
            if key in self._timers:
                self._timers[key].cancel()
            elif len(self._timers) >= DEVICES_MAX:
                continue
            seconds = max(report.health_check_timeout_seconds, 0) or DEFAULT_TIMEOUT_SECONDS
            self._timers[key] = asyncio.get_running_loop().call_later(seconds, self._expire, [key])
            self._health[key] = Health(_STATUSES.get(report.health, "Unknown"), _shorten(report.message))
        if self._health != before:
            self._changed()

    def clear(self) -> None:
        if self._health:
            self._expire(list(self._health))

    def _expire(self, keys: Iterable[tuple[str, str]]) -> None:
        for key in keys:
            self._timers.pop(key).cancel()
            del self._health[key]
        self._changed()


def _shorten(message: str) -> str:
    if len(encoded := message.encode()) <= MESSAGE_BYTES_MAX:
        return message
    return encoded[: MESSAGE_BYTES_MAX - 3].decode(errors="ignore") + "..."
