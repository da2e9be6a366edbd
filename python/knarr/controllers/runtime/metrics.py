"""Metrics of the controllers and their queues, and the servers that show them.

Source of the queues' names and buckets: component-base `metrics/prometheus/workqueue`.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Final

from knarr.kits.process_metrics import client_metrics, process_metrics
from knarr.kits.prometheus import CONTENT_TYPE, Family, Histogram, MetricType, Sample, exponential_buckets, render_text
from knarr.kits.system.paths import short_socket_path
from knarr.kits.system.unix_server import start_unix_server

_log = logging.getLogger(__name__)

_REQUEST_SECONDS_MAX: Final = 10.0
_WAIT_BUCKETS: Final = exponential_buckets(1e-8, 10, 10)
_HELP: Final = {
    "told": "Keys that changes have woken.",
    "reconciles": "Calls of reconcile.",
    "errors": "Reconciles and plans that failed.",
    "writes": "Writes of plans.",
    "seconds": "Time spent in reconcile.",
}
_QUEUES: Final[tuple[tuple[str, str, MetricType, str], ...]] = (
    ("adds", "workqueue_adds_total", "counter", "Keys added to a controller's queue."),
    ("retries", "workqueue_retries_total", "counter", "Keys added again after a failure."),
    ("depth", "workqueue_depth", "gauge", "Keys that wait in a controller's queue."),
)


@dataclass(slots=True)
class Counters:
    told: int = 0
    reconciles: int = 0
    errors: int = 0
    writes: int = 0
    seconds: float = 0.0


@dataclass(slots=True)
class QueueMetrics:
    """The metrics of one work queue."""

    waited: Callable[[float], None] = lambda _seconds: None  # Records how long a key was queued.
    adds: int = 0
    retries: int = 0
    depth: int = 0


class Metrics:
    def __init__(self) -> None:
        self._counters: dict[str, Counters] = {}
        self._queues: dict[str, QueueMetrics] = {}
        self._waits = Histogram("workqueue_queue_duration_seconds", "Time of a key in a queue.", _WAIT_BUCKETS, "name")

    def of(self, controller: str) -> Counters:
        return self._counters.setdefault(controller, Counters())

    def queue(self, controller: str) -> QueueMetrics:
        self._waits.start(controller)
        return self._queues.setdefault(controller, QueueMetrics(lambda wait: self._waits.observe(wait, controller)))

    def render(self) -> str:
        """Render the controllers' metrics and this process's request metrics in Prometheus' text format."""
        families = []
        for field in fields(Counters):
            samples = [Sample({"controller": name}, getattr(each, field.name)) for name, each in self._counters.items()]
            families.append(Family(f"knarr_controller_{field.name}_total", "counter", _HELP[field.name], samples))
        for key, metric, kind, help_text in _QUEUES:
            samples = [Sample({"name": name}, getattr(each, key)) for name, each in self._queues.items()]
            families.append(Family(metric, kind, help_text, samples))
        return render_text([*families, self._waits.family()]) + client_metrics()


async def serve_port(metrics: Metrics, port: int) -> None:
    """Serve /metrics and /healthz on loopback. An unknown path returns the metrics."""
    async with await asyncio.start_server(Responder(metrics, "process_"), "127.0.0.1", port) as server:
        await server.serve_forever()


async def serve_socket(metrics: Metrics, path: Path) -> None:
    """Serve the metrics on a Unix socket to the local API server, which appends them to its own metrics. The process
    metrics get a different prefix, so that they do not clash with the server's."""
    with socket.socket(socket.AF_UNIX) as listener:
        try:
            _bind(listener, path)
        except OSError as error:
            _log.warning("the controllers' metrics are not served", extra={"path": str(path), "error": str(error)})
            return
        responder = Responder(metrics, "knarr_controllers_process_")
        async with await start_unix_server(responder, listener) as server:
            await server.serve_forever()


def _bind(listener: socket.socket, path: Path) -> None:
    path.unlink(missing_ok=True)
    with short_socket_path(path) as address:
        listener.bind(address)
    path.chmod(0o600)


@dataclass(frozen=True, slots=True)
class Responder:
    """Answers one HTTP request: /healthz, /readyz, or the metrics for any other path."""

    metrics: Metrics
    process_prefix: str
    why_unready: Callable[[], Awaitable[str]] | None = None

    async def __call__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A line that is too long raises ValueError.
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, TimeoutError, ValueError):
            async with asyncio.timeout(_REQUEST_SECONDS_MAX):
                status, text = await self._respond(await reader.readline())
                body = text.encode()
                head = f"HTTP/1.1 {status}\r\nContent-Type: {CONTENT_TYPE}\r\nConnection: close\r\n"
                writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
                await writer.drain()

    async def _respond(self, request_line: bytes) -> tuple[str, str]:
        if b"/healthz" in request_line:
            return "200 OK", "ok"
        if b"/readyz" in request_line and self.why_unready is not None:
            cause = await self.why_unready()
            return ("503 Service Unavailable", cause) if cause else ("200 OK", "ok")
        return "200 OK", self.metrics.render() + process_metrics().replace("process_", self.process_prefix)
