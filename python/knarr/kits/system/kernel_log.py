"""Reads the kernel's messages, as `dmesg` does. Source: Linux's Documentation/ABI/testing/dev-kmsg."""

from __future__ import annotations

import os
import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

PATH: Final = "/dev/kmsg"
_RECORD_BYTES_MAX: Final = 8192
_RECORDS_MAX: Final = 100_000  # of one call, because the kernel may write faster than we read
_PRIORITIES: Final = 8  # A higher number has the facility of a program, which may write anything.


class Message(NamedTuple):
    time: float  # close to `time.monotonic`
    text: str


class KernelLog:
    """It is empty for a process that may not read it, as in a container."""

    def __init__(self) -> None:
        self._descriptor: int | None = None
        with suppress(OSError):
            self._descriptor = os.open(PATH, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            weakref.finalize(self, os.close, self._descriptor)

    def read(self) -> Iterator[Message]:
        """The messages since the last call; at first, all that the kernel still has."""
        if self._descriptor is None:
            return
        for _ in range(_RECORDS_MAX):
            try:
                record = os.read(self._descriptor, _RECORD_BYTES_MAX)
            except BrokenPipeError:  # Some were overwritten, and the next read returns the oldest.
                continue
            except BlockingIOError:
                return
            if not record:  # Some containers have /dev/null at this path.
                return
            if message := parse_record(record):
                yield message


def parse_record(record: bytes) -> Message | None:
    """None unless the kernel itself has written it."""
    header, _, text = record.partition(b"\n")[0].partition(b";")
    try:
        priority, _, microseconds = map(int, header.split(b",")[:3])
    except ValueError:
        return None
    return Message(microseconds / 1e6, text.decode(errors="replace")) if priority < _PRIORITIES else None
