"""Delivers audit events from a queue to a sink. If the sink keeps failing, the queue fills up and drops new events."""

import logging
import threading
import time
from pathlib import Path
from typing import Any, Final, Protocol

from knarr import _core
from knarr.apiserver.audit.gaps import GapRecord

log = logging.getLogger("knarr.apiserver")

QUEUE_BYTES_MAX: Final = 32 << 20
_RETRY_SECONDS: Final = (0.25, 10.0)  # the first wait, and the longest
_STALLED_SECONDS: Final = 15.0
_STOP_SECONDS: Final = 5.0


class EventsRejected(Exception):
    """The receiver will never accept these events."""


class AuditSink(Protocol):
    @property
    def destination(self) -> str:
        """The path or URL that status messages show."""

    @property
    def linger_seconds(self) -> float:
        """How long to wait for more events before writing a batch."""

    def write(self, lines: bytes) -> int:
        """Deliver some or all lines, and return their size in bytes. Raises EventsRejected, or a retryable OSError."""


class Backend:
    """state_dir: where it notes how far it has delivered, so that the next start finds the gap after a crash."""

    def __init__(self, name: str, sink: AuditSink, state_dir: Path | None = None) -> None:
        self.name, self.queue = name, _core.AuditQueue(name, QUEUE_BYTES_MAX)
        self._sink = sink
        self._gaps = GapRecord(state_dir and state_dir / f"audit-{name}")
        self._error = ""
        self._writing_since: float | None = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"knarr-audit-{name}", daemon=True)

    def start(self) -> None:
        self._gaps.start()
        self._thread.start()

    def stop(self) -> None:
        """Flush the queue, for at most a few seconds, and stop."""
        self.queue.close()
        self._stopping.set()
        self._thread.join(_STOP_SECONDS)
        if (lost := self.queue.counts()[1]) or self._thread.is_alive():
            log.error("audit events were lost", extra={"backend": self.name, "counted": lost})

    def status(self) -> dict[str, Any]:
        """The event counts since the server's start, and why the last delivery failed, if it did."""
        events, lost, waiting = self.queue.counts()
        since = self._writing_since
        stalled = since is not None and time.monotonic() - since > _STALLED_SECONDS
        error = self._error or (f"no response for over {_STALLED_SECONDS:.0f} s" if stalled else "")
        counts = {"events": events, "lost": lost, "waitingBytes": waiting, "gapBeforeStart": self._gaps.before_start}
        return {"name": self.name, "destination": self._sink.destination, **counts, "error": error}

    def _run(self) -> None:
        while self._record_gap() and (lines := self.queue.take(self._sink.linger_seconds)) is not None:
            undelivered = self._deliver(lines)
            self.queue.lose(undelivered.count(b"\n"))
            if undelivered and self._stopping.is_set():
                break
        while (lines := self.queue.take(0)) is not None:
            self.queue.lose(lines.count(b"\n"))
        self._gaps.stop(self.queue.counts()[1])

    def _record_gap(self) -> bool:
        """Deliver an event for the lost events, if any. Returns False if it gave up because the server is stopping."""
        _, lost, waiting = self.queue.counts()
        if self._gaps.is_open(lost):
            if self._error:
                return True  # The receiver has rejected the last events, so wait until it accepts some.
            if self._deliver(self._gaps.event(lost)):
                return not self._stopping.is_set()
            self._gaps.close(lost)
        if not waiting:
            self._gaps.advance()
        return True

    def _deliver(self, lines: bytes) -> bytes:
        """Deliver events, with retries. Returns those that were rejected, or were left because the server stops."""
        wait = _RETRY_SECONDS[0]
        while lines:
            is_last_try = self._stopping.is_set()
            try:
                lines = lines[self._write(lines) :]
            except Exception as error:  # noqa: BLE001 - whatever the error is, the thread must go on and report it
                self._set_error(getattr(error, "strerror", None) or str(error) or repr(error))
                if is_last_try or isinstance(error, EventsRejected):
                    break
                self._stopping.wait(wait)
                wait = min(2 * wait, _RETRY_SECONDS[1])
            else:
                self._set_error("")
        return lines

    def _write(self, lines: bytes) -> int:
        self._writing_since = time.monotonic()
        try:
            return self._sink.write(lines)
        finally:
            self._writing_since = None

    def _set_error(self, error: str) -> None:
        if error and not self._error:
            log.error("audit events cannot be delivered", extra={"backend": self.name, "error": error})
        elif self._error and not error:
            log.info("audit events are delivered again", extra={"backend": self.name, "lost": self.queue.counts()[1]})
        self._error = error
