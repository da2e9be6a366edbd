"""Sends the lines of the node's store to the configured receivers, at least once.

Each receiver has its own position in the store and one batch in flight. After a failure the batch is read again, so
the store is the only queue.
"""

import asyncio
import base64
import logging
import random
import secrets
import time
from contextlib import suppress
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from knarr._core import LogExport, LogStore
from knarr.agent.log_store.shipping_transports import (
    DeliveryError,
    ForwardTransport,
    OtlpTransport,
    RejectedError,
    Transport,
)
from knarr.kits.prometheus import escape_label
from knarr.kits.system.paths import make_directory, short_id, write_atomic
from knarr.kits.tasks import Backoff, report_failure, report_healthy
from knarr.logs.credentials import CredentialsError
from knarr.logs.settings import LogEndpoint, LogSettings

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
RETRY_SECONDS = (1.0, 30.0)
SAVE_SECONDS = 5.0
"""How often the position is saved. After a crash, the lines acknowledged since then are sent again."""
REJECTION_SHOWN_SECONDS = 60.0
DEFAULT_TAG: Final = "kubernetes"
_SPLITS_MAX: Final = 256
"""The limit of bisections of a namespace's rejected batch, enough for 18 bad lines. Then whole ranges are dropped."""
_STREAM_FIELDS: Final = (
    "knarr.format,knarr.component,kubernetes.host,kubernetes.namespace_name,kubernetes.pod_name,"
    "kubernetes.container_name"
)


def create_shippers(store: LogStore, settings: LogSettings, directory: Path) -> list[Shipper]:
    """Create a shipper for each receiver. They save their positions in `directory`."""
    receivers: list[tuple[LogEndpoint, str, Transport]] = []
    if (central := settings.store) is not None:
        url = f"{central.url}/insert/opentelemetry/v1/logs"
        receivers.append((central, "victorialogs", OtlpTransport(central, url, _victorialogs_parameters)))
    for each in settings.forward:
        if each.uses_http:
            url = each.url if urlsplit(each.url).path else f"{each.url}/v1/logs"
            receivers.append((each, "otlp", OtlpTransport(each, url)))
        else:
            receivers.append((each, "forward", ForwardTransport(each)))
    return [Shipper(store, *receiver, directory) for receiver in receivers]


def _victorialogs_parameters() -> dict[str, str]:
    """Return the query parameters for VictoriaLogs. A search in follow mode finds new lines by `knarr.sent`."""
    return {"_stream_fields": _STREAM_FIELDS, "extra_fields": f"knarr.sent={time.time_ns() // 1000}"}


class Shipper:
    """Sends lines to one receiver. Supervise `run` as non-critical, so that the node stays Ready if it fails."""

    def __init__(
        self, store: LogStore, endpoint: LogEndpoint, encoding: str, transport: Transport, directory: Path
    ) -> None:
        self.name = f"log shipping to {endpoint.url}"
        self._store, self._endpoint, self._encoding, self._transport = store, endpoint, encoding, transport
        self._path = directory / f"{encoding}-{short_id(endpoint.url)}.json"
        self._sent = self._rejected = self._lost = self._failures = 0
        self._failure = ""
        self._rejection = "", 0.0  # the reason, and until when it is shown
        self._splits_left = 0

    def counters(self) -> dict[str, float]:
        """Metrics, by name and labels."""
        receiver = f'receiver="{escape_label(self._endpoint.url)}"'
        return {
            f'knarr_log_shipping_lines_total{{{receiver},result="sent"}}': self._sent,
            f'knarr_log_shipping_lines_total{{{receiver},result="rejected"}}': self._rejected,
            f'knarr_log_shipping_lines_total{{{receiver},result="lost"}}': self._lost,
            f"knarr_log_shipping_failures_total{{{receiver}}}": self._failures,
            f"knarr_log_shipping_failing{{{receiver}}}": int(bool(self._failure)),
        }

    async def run(self) -> None:
        export, backoff = self._resume_export(), Backoff(*RETRY_SECONDS)
        unsaved, save_at = False, 0.0
        saving: asyncio.Future[None] | None = None
        try:
            while True:
                failure = ""
                try:
                    more = await self._ship_batch(export)
                    unsaved |= export.acknowledge()
                    backoff.reset()
                    pause = 0.0 if more else POLL_SECONDS
                except (DeliveryError, CredentialsError) as error:
                    self._failures += 1
                    export.rewind()
                    await self._transport.close()
                    # Add jitter, so that the nodes do not all retry at once.
                    failure, pause = str(error), backoff.next() * random.uniform(0.5, 1.0)
                    if isinstance(error, DeliveryError):
                        pause += error.retry_after_seconds
                if unsaved and time.monotonic() >= save_at:
                    try:
                        saving = asyncio.ensure_future(asyncio.to_thread(self._save_position, export))
                        await asyncio.shield(saving)
                        unsaved, save_at = False, time.monotonic() + SAVE_SECONDS
                    except OSError as error:  # Keep shipping when the disk is full.
                        failure = failure or f"its position cannot be saved: {error.strerror}"
                self._report_health(failure)
                await asyncio.sleep(pause)
        finally:
            if saving is not None:  # Wait for the running save, so that it cannot overwrite a later position.
                await asyncio.gather(saving, return_exceptions=True)
            if unsaved:
                with suppress(OSError):
                    self._save_position(export)
            await self._transport.close()

    def _resume_export(self) -> LogExport:
        arguments = self._store, self._encoding, self._endpoint.tag or DEFAULT_TAG
        try:
            return LogExport(*arguments, self._path.read_bytes())
        except FileNotFoundError:
            pass
        except ValueError:
            log.warning("a position is damaged, so all stored lines are sent again: file=%s", self._path)
        return LogExport(*arguments, None)

    def _save_position(self, export: LogExport) -> None:
        make_directory(self._path.parent, 0o700)
        write_atomic(self._path, export.saved_positions(), 0o600)

    async def _ship_batch(self, export: LogExport) -> bool:
        """Send one batch, and return whether more lines are waiting. Raises DeliveryError, CredentialsError."""
        lines, lost, more = await asyncio.to_thread(export.read)
        if lines:
            self._splits_left = _SPLITS_MAX
            rejected = await self._deliver(export, 0, lines)
            self._sent += lines - rejected
            self._rejected += rejected
        if lost:
            self._lost += lost
            log.warning("lines were lost before they were sent: receiver=%s lines=%d", self._endpoint.url, lost)
        return more

    async def _deliver(self, export: LogExport, start: int, stop: int) -> int:
        """Send a range of lines, bisecting it if it is rejected. Returns the number of rejected lines."""
        try:
            rejected, reason = min(await self._send(export, start, stop), stop - start), "it reported a partial success"
        except RejectedError as error:
            if self._splits_left == _SPLITS_MAX:
                # A receiver that rejects even an empty batch is misconfigured: raise instead of dropping lines.
                await self._send(export, 0, 0)
            ends = [0, *accumulate(export.namespace_lines())]
            if len(ends) > 2 and stop - start == ends[-1]:
                return await self._deliver_by_namespace(export, ends)
            if stop - start > 1 and self._splits_left:
                self._splits_left -= 1
                middle = (start + stop) // 2
                return await self._deliver(export, start, middle) + await self._deliver(export, middle, stop)
            rejected, reason = stop - start, str(error)
        if rejected:
            self._rejection = f"it rejects some lines: {reason}", time.monotonic() + REJECTION_SHOWN_SECONDS
        return rejected

    async def _deliver_by_namespace(self, export: LogExport, ends: list[int]) -> int:
        """Send each namespace's lines separately, so that bad lines in one namespace cause no losses in another."""
        rejected = 0
        for start, stop in pairwise(ends):
            self._splits_left = _SPLITS_MAX
            rejected += await self._deliver(export, start, stop)
        return rejected

    async def _send(self, export: LogExport, start: int, stop: int) -> int:
        batch_id = base64.b64encode(secrets.token_bytes(16)).decode()  # as the Forward protocol asks
        return await self._transport.send(await asyncio.to_thread(export.encode, start, stop, batch_id), batch_id)

    def _report_health(self, failure: str) -> None:
        """Report the receiver's health. Only changes are logged, because the agent's log is shipped too."""
        rejection, shown_until = self._rejection
        failure = failure or (rejection if time.monotonic() < shown_until else "")
        if failure:
            report_failure(failure)
            if failure != self._failure:
                log.warning("logs cannot be shipped: receiver=%s error=%s", self._endpoint.url, failure)
        else:
            report_healthy()
            if self._failure:
                log.info("logs are shipped again: receiver=%s", self._endpoint.url)
        self._failure = failure
