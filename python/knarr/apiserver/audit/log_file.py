"""The audit log's file, rotated as by kube-apiserver: `audit.log` becomes `audit-2026-01-31T23-59-59.999.log`."""

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

_STAMP: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"


@dataclass(frozen=True, slots=True)
class LogFile:
    """An audit sink that writes a file. `rotated_max` and `days_max` limit the old files; 0 means no limit."""

    path: Path
    bytes_max: int
    rotated_max: int = 0
    days_max: int = 0
    linger_seconds: float = 0.05

    @property
    def destination(self) -> str:
        return str(self.path)

    def write(self, lines: bytes) -> int:
        """Append the lines that fit, and return their size. If no line fits, rotate the file and return 0.

        Raises OSError, after removing any partial line. The file can safely be moved or deleted, because each call
        reopens it.
        """
        descriptor = self._open()
        try:
            size = os.fstat(descriptor).st_size
            if size and os.pread(descriptor, 1, size - 1) != b"\n":  # a crash has cut the last line
                size += os.write(descriptor, b"\n")
            fitting = lines.rfind(b"\n", 0, max(self.bytes_max - size, 0)) + 1
            if not fitting and size:
                self._rotate()
                return 0
            return _append(descriptor, size, memoryview(lines)[: fitting or lines.index(b"\n") + 1])
        finally:
            os.close(descriptor)

    def _open(self) -> int:
        flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
        try:
            return os.open(self.path, flags, 0o600)
        except FileNotFoundError:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            return os.open(self.path, flags, 0o600)

    def _rotate(self) -> None:
        now, older = datetime.now(UTC), self._rotated_times()
        # Keep the times in the names increasing, even within one millisecond or after the clock was set back.
        self.path.rename(self._rotated_name(max(now, older[0] + timedelta(milliseconds=1)) if older else now))
        expired = now - timedelta(days=self.days_max)
        for newer_count, time in enumerate(older, 1):
            path = self._rotated_name(time)
            with suppress(FileNotFoundError):
                # Check the modification time too, because the time in the name may be in the future.
                too_old = self.days_max and min(time.timestamp(), path.stat().st_mtime) < expired.timestamp()
                if too_old or 0 < self.rotated_max <= newer_count:
                    path.unlink()

    def _rotated_times(self) -> list[datetime]:
        """The times in the names of the rotated files, newest first."""
        pattern = re.compile(f"{re.escape(self.path.stem)}-({_STAMP}){re.escape(self.path.suffix)}")
        times = []
        for path in self.path.parent.iterdir():
            if match := pattern.fullmatch(path.name):
                with suppress(ValueError):  # A name with an invalid date is not a rotated log.
                    times.append(datetime.strptime(match[1], "%Y-%m-%dT%H-%M-%S.%f").replace(tzinfo=UTC))
        return sorted(times, reverse=True)

    def _rotated_name(self, time: datetime) -> Path:
        stamp = f"{time:%Y-%m-%dT%H-%M-%S}.{time.microsecond // 1000:03}"
        return self.path.with_name(f"{self.path.stem}-{stamp}{self.path.suffix}")


def _append(descriptor: int, size: int, lines: memoryview) -> int:
    written = 0
    try:
        while written < len(lines):
            written += os.write(descriptor, lines[written:])
    except OSError:
        if written:
            with suppress(OSError):  # If this fails, the next write terminates the partial line.
                os.ftruncate(descriptor, size)
        raise
    return written
