"""Reads the kernel's messages, as `dmesg` does. Source: Linux's Documentation/ABI/testing/dev-kmsg."""

import os
import time
import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

PATH: Final = "/dev/kmsg"
_RECORD_BYTES_MAX: Final = 8192
_RECORDS_MAX: Final = 100_000  # Each call is limited, because the kernel may write faster than we read.
_KERNEL_DEBUG: Final = 7  # Higher values are messages from programs, which may write anything.
_USER_DEBUG: Final = 15


class Message(NamedTuple):
    time: float  # by the log's own clock; see `clock_offset`
    text: str


class KernelLog:
    """The kernel's log. It is empty for a process that may not read it, as in a container."""

    def __init__(self) -> None:
        self._descriptor: int | None = None
        with suppress(OSError):
            self._descriptor = os.open(PATH, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            weakref.finalize(self, os.close, self._descriptor)

    def read(self) -> Iterator[Message]:
        """The messages since the last call. The first call returns all messages that the kernel still has."""
        if self._descriptor is None:
            return
        for _ in range(_RECORDS_MAX):
            try:
                record = os.read(self._descriptor, _RECORD_BYTES_MAX)
            except BrokenPipeError:  # Some messages were overwritten. The next read returns the oldest remaining one.
                continue
            except BlockingIOError:
                return
            if not record:  # Some containers have /dev/null at this path.
                return
            if message := _parse(record, _KERNEL_DEBUG):
                yield message


def clock_offset(note: str) -> float:
    """The offset from a message's time to `time.monotonic`; 0 if the log cannot be written to.

    The two clocks drift apart by seconds a day, and no system call reads the log's clock. So this function writes
    `note` to the log, and reads back its timestamp.
    """
    with suppress(OSError), open(PATH, "r+b", buffering=0) as log:
        os.set_blocking(log.fileno(), False)
        os.lseek(log.fileno(), 0, os.SEEK_END)
        log.write(f"<{_USER_DEBUG}>{note}\n".encode())
        now = time.monotonic()
        while record := log.read(_RECORD_BYTES_MAX):
            if (message := _parse(record, _USER_DEBUG)) and message.text == note:
                return now - message.time
    return 0.0


def _parse(record: bytes, priority_max: int) -> Message | None:
    header, _, text = record.partition(b"\n")[0].partition(b";")
    try:
        priority, _, microseconds = map(int, header.split(b",")[:3])
    except ValueError:
        return None
    return Message(microseconds / 1e6, text.decode(errors="replace")) if priority <= priority_max else None
