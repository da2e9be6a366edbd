"""How far the steps of a run are, and the last error that may explain why one is stuck."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

from knarr.client.errors import ApiError
from knarr.client.http import transport_error
from knarr.kits.text.wording import one_line

Reporter = Callable[[str], None]


class Progress:
    def __init__(self, what: str, total: int, max_seconds: float | None = None, rate: float | None = None) -> None:
        """`max_seconds` is the timeout of a waiting step. `rate` is the target rate of a step that sends requests."""
        self.what = what
        self.total = total
        self.rate = rate
        self.done = 0
        self.failed = 0  # how many of the finished items have failed
        self.lag = 0.0  # how many seconds late the last request was sent
        self.details: dict[str, Any] = {}  # further fields for the result
        self.began = time.monotonic()
        self._max_seconds = max_seconds

    def text(self) -> str:
        seconds = time.monotonic() - self.began
        if self._max_seconds is not None:
            return f"{self.what}: {self.done} of {self.total}, {seconds:.0f} s of at most {self._max_seconds:g}"
        rate = self.done / seconds if seconds else 0.0
        left = f", {(self.total - self.done) / rate:.0f} s left" if rate and self.done < self.total else ""
        return f"{self.what}: {self.done} of {self.total}, {rate:.0f}/s{left}"

    def rates(self) -> dict[str, float]:
        """The requested and the achieved rate, for the result. Only successful requests count."""
        if self.rate is None or not self.total:
            return {}
        reached = (self.done - self.failed) / (self.total / self.rate + self.lag)
        return {"asked_rate": self.rate, "reached_rate": round(reached, 3), "lag_seconds": round(self.lag, 3)}


class ErrorSource(Protocol):
    @property
    def last_error(self) -> tuple[float, int, bytes] | None: ...


class ProgressBoard:
    """The work in progress, and the errors of the run's requests and watches."""

    def __init__(self) -> None:
        self.error_sources: list[ErrorSource] = []
        self._shown: dict[Progress, int | None] = {}  # how much was done at the last report
        self._request_error: tuple[float, ApiError] | None = None

    @contextmanager
    def showing(self, progress: Progress) -> Iterator[Progress]:
        """Include the progress in the reports until the block ends."""
        self._shown[progress] = None
        try:
            yield progress
        finally:
            del self._shown[progress]

    def report(self) -> list[str]:
        """A line for each unfinished piece of work.

        If it has not advanced since the last call, its line includes the last error.
        """
        lines = []
        for progress, before in self._shown.items():
            if progress.done < progress.total:
                lines.append(self.with_last_error(progress.text()) if progress.done == before else progress.text())
            self._shown[progress] = progress.done
        return lines

    def record_error(self, error: ApiError) -> None:
        self._request_error = (time.monotonic(), error)

    def last_error(self) -> str:
        """A sentence with the latest error and its age, or "" if there was none."""
        found = [each for source in self.error_sources if (each := source.last_error)]
        errors = [(age, transport_error(code, body, None)) for age, code, body in found]
        if self._request_error is not None:
            at, error = self._request_error
            errors.append((time.monotonic() - at, error))
        if not errors:
            return ""
        age, error = min(errors, key=lambda each: each[0])
        return f"the server's last error, {age:.0f} s ago: {one_line(error.message)}"

    def with_last_error(self, text: str) -> str:
        return "; ".join(filter(None, (text, self.last_error())))
