"""Container logs: reads the log files of CRI runtimes and of Docker for kubectl, and rotates the CRI log files.

    2026-11-23T20:15:00.123456789Z stdout F the line        F: whole line, P: part of one that is too long
    {"log":"the line\\n","stream":"stdout","time":"2026-11-23T20:15:00.123456789Z"}      without \\n: a part

Source: pkg/kubelet/kuberuntime/logs/logs.go, pkg/kubelet/logs/container_log_manager.go.
"""

import asyncio
import calendar
import gzip
import json
import os
import shutil
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, cast

from knarr.kits.system.presence import glob
from knarr.kits.text.timestamps import format_nanoseconds, parse_nanoseconds, parse_time

from ..volumes.disk_queue import DiskQueue

BLOCK_BYTES = 64 << 10
FOLLOW_SECONDS = 0.1
"""How often a followed file is checked, with a stat(2)."""
CHECKS_PER_SECOND_MAX = 500
"""The limit of stat(2) calls for all followed files of a namespace together."""
SETTLE_SECONDS = 2.0
"""How long containerd may still flush to a rotated file after reopening the log. The log store waits equally long."""
_FRACTION_DIGITS = 9
_STAMP = "%Y%m%d-%H%M%S"


@dataclass(frozen=True)
class LogOptions:
    follow: bool = False
    timestamps: bool = False
    tail: int | None = None  # None means all lines.
    since: str = ""  # an RFC 3339 time, or ""
    limit_bytes: int | None = None

    @staticmethod
    def parse(query: Mapping[str, str], now: float) -> LogOptions:
        """Parse the query of /containerLogs. Raises ValueError with the reason."""

        def number(name: str, least: int) -> int | None:
            if name not in query:
                return None
            value = int(query[name])
            if value < least:
                raise ValueError(f"{name}: must be greater than or equal to {least}")
            return value

        since = ""
        if (seconds := number("sinceSeconds", 1)) is not None:
            since = format_cri_time(now - seconds)
        elif query.get("sinceTime"):
            since = format_cri_time(parse_time(query["sinceTime"]).timestamp())
        return LogOptions(
            follow=query.get("follow", "") in ("true", "1"),
            timestamps=query.get("timestamps", "") in ("true", "1"),
            tail=number("tailLines", 0),
            since=since,
            limit_bytes=number("limitBytes", 1),
        )


def format_cri_time(wall: float) -> str:
    """Format a Unix time as the CRI does, in UTC. The results sort chronologically."""
    return format_nanoseconds(round(wall * 1e9))


def _normalize_timestamp(stamp: bytes) -> str:
    """Normalize a line's timestamp to the format of `format_cri_time`."""
    text = stamp.decode(errors="replace")
    if text.endswith("Z"):
        head, _, fraction = text[:-1].partition(".")
        return f"{head}.{fraction.ljust(_FRACTION_DIGITS, '0')}Z"
    try:
        return format_nanoseconds(parse_nanoseconds(text))
    except ValueError:
        return text


def parse_line(line: bytes) -> tuple[bytes, bytes] | None:
    """Return a line's time and content, or None if it is invalid. A partial line has no newline."""
    if line.startswith(b"{"):
        return _parse_docker_line(line)
    parts = line.rstrip(b"\n").split(b" ", 3)
    if len(parts) < 3 or parts[1] not in (b"stdout", b"stderr"):
        return None
    content = parts[3] if len(parts) == 4 else b""
    unfinished = parts[2].split(b":", 1)[0] == b"P"
    return parts[0], content if unfinished else content + b"\n"


def _parse_docker_line(line: bytes) -> tuple[bytes, bytes] | None:
    try:
        record = json.loads(line)
        return record["time"].encode(), record["log"].encode()
    except ValueError, LookupError, TypeError, AttributeError:
        return None


def tail_offset(file: BinaryIO, lines: int, end: int | None = None) -> int:
    """The offset of the last `lines` complete lines. Partial lines count as lines, as in kubelet.

    end: where the log ends for this response; None: its current end.
    """
    if end is None:
        end = file.seek(0, os.SEEK_END)
    if lines == 0:
        return end
    position = end
    newlines = 0
    while position > 0:
        start = max(position - BLOCK_BYTES, 0)
        file.seek(start)
        block = file.read(position - start)
        index = len(block)
        while (index := block.rfind(b"\n", 0, index)) >= 0:
            # The newline at the end of the last line does not begin another one.
            if start + index + 1 != end:
                newlines += 1
                if newlines == lines:
                    return start + index + 1
        position = start
    return 0


def last_lines(path: Path, lines: int) -> list[bytes]:
    """Contents of the last lines. Raises OSError."""
    with path.open("rb") as file:
        file.seek(tail_offset(file, lines))
        return [parsed[1] for line in file if (parsed := parse_line(line)) is not None]


class _LineFilter:
    """Applies the options `timestamps`, `since` and `limit_bytes` to a log's lines."""

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._left = options.limit_bytes
        self.full = False
        self._line_start = True
        self.rest = b""

    def read(self, file: BinaryIO, size: int) -> bytes | None:
        """Read up to `size` bytes and return their formatted lines, or None at the end of the file. Blocks."""
        block = file.read(size)
        if not block:
            return None
        # Only \n ends a record. What a container writes after \r must not be read as a record of its own.
        *lines, self.rest = (self.rest + block).split(b"\n")
        out = bytearray()
        for line in lines:
            parsed = parse_line(line)
            if parsed is None:
                continue
            stamp, content = parsed
            if self._options.since and _normalize_timestamp(stamp) < self._options.since:
                continue
            if self._options.timestamps and self._line_start:
                content = stamp + b" " + content
            self._line_start = content.endswith(b"\n")
            out += content
            if self._left is not None and len(out) >= self._left:
                self.full = True
                return bytes(out[: self._left])
        if self._left is not None:
            self._left -= len(out)
        return bytes(out)


class Readers:
    """The open logs of one namespace. They share one thread and one polling rate limit."""

    def __init__(self) -> None:
        self.disk = DiskQueue()
        self.count = 0


async def read(
    path: Path, options: LogOptions, running: Callable[[], Awaitable[bool]], readers: Readers | None = None
) -> AsyncIterator[bytes]:
    """Stream a log. `running` tells whether its container may still write. Raises FileNotFoundError.

    Unlike kubelet, this also reads rotated files if `since` reaches back into them, so that a client can resume there.
    """
    lines = _LineFilter(options)
    readers = readers or Readers()
    file: BinaryIO = path.open("rb")
    readers.count += 1
    try:
        # without follow, the response is the log at the time of the request; later lines are not included
        initial_size = os.fstat(file.fileno()).st_size
        known = _rotated_before(path, file)
        unread = known if options.since and options.tail is None else []
        if options.tail is not None:
            file.seek(await readers.disk.run(partial(tail_offset, file, options.tail, initial_size)))
        idle = 0
        while True:
            if unread:
                async with aclosing(_read_rotated(unread, options.since, lines, readers.disk)) as chunks:
                    async for each in chunks:
                        yield each
                unread = []
            if lines.full:
                return
            # Check this before reading, so that everything written before the container ended is still read.
            alive = await running() if options.follow and idle % 10 == 0 else options.follow
            left = (os.fstat(file.fileno()).st_size if options.follow else initial_size) - file.tell()
            chunk = await readers.disk.run(partial(lines.read, file, min(BLOCK_BYTES, left))) if left > 0 else None
            if chunk is not None:
                idle = 0
                if chunk:
                    yield chunk
                continue
            idle += 1
            if options.follow and _is_rotated(path, file):
                await asyncio.sleep(FOLLOW_SECONDS)  # The runtime may still be writing to the old file.
                if os.fstat(file.fileno()).st_size <= file.tell() and (current := _open_if_present(path)):
                    file.close()
                    file = current
                    lines.rest = b""
                    rotated = _rotated_before(path, file)
                    # A slow reader may have missed several rotations, so read the newly rotated files too. Skip the
                    # first file, which has just been read.
                    unread = [each for each in rotated if each not in known][1:]
                    known = rotated
                idle = 0
                continue
            if not alive:
                return
            await asyncio.sleep(max(FOLLOW_SECONDS, readers.count / CHECKS_PER_SECOND_MAX))
    finally:
        readers.count -= 1
        file.close()


async def _read_rotated(paths: list[Path], since: str, lines: _LineFilter, disk: DiskQueue) -> AsyncGenerator[bytes]:
    for path in paths:
        file = _open_if_present(path) or _open_if_present(path.with_name(f"{path.name}.gz"))
        if file is None:
            continue
        with file, gzip.GzipFile(fileobj=file) if file.name.endswith(".gz") else file as content:
            if format_cri_time(os.fstat(file.fileno()).st_mtime + SETTLE_SECONDS) < since:
                continue
            read_block = partial(lines.read, cast("BinaryIO", content), BLOCK_BYTES)
            while not lines.full and (chunk := await disk.run(read_block)) is not None:
                if chunk:
                    yield chunk
        lines.rest = b""


def _rotated_before(path: Path, file: BinaryIO) -> list[Path]:
    """The rotated files that are older than `file`, oldest first. The returned paths have no `.gz` suffix."""
    found = set()
    for each in glob(path.parent, f"{path.name}.*"):
        with suppress(FileNotFoundError):  # The file has just been compressed.
            if each.stat().st_ino == os.fstat(file.fileno()).st_ino:
                continue
        if each.suffix != ".tmp":
            found.add(each.with_name(each.name.removesuffix(".gz")))
    return sorted(found)


def _is_rotated(path: Path, file: BinaryIO) -> bool:
    """Whether a new log has replaced `file`."""
    try:
        return os.stat(path).st_ino != os.fstat(file.fileno()).st_ino
    except FileNotFoundError:
        return False


def _open_if_present(path: Path) -> BinaryIO | None:
    try:
        return path.open("rb")
    except FileNotFoundError:
        return None


def needs_rotation(path: Path, max_bytes: int, now: float) -> bool:
    """Whether the log is full and can be rotated. Rotation compresses the previous file, so the runtime must have had
    time to flush that file."""
    renamed = (each for each in glob(path.parent, f"{path.name}.*") if each.suffix not in (".gz", ".tmp"))
    return path.stat().st_size >= max_bytes and all(abs(now - f.stat().st_ctime) >= SETTLE_SECONDS for f in renamed)


def rotate(path: Path, max_files: int, now: float) -> None:
    """Rename the log; the runtime must then reopen `path`. Older logs are compressed, the oldest are removed."""
    for rotated in sorted(glob(path.parent, f"{path.name}.*")):
        if not rotated.name.endswith(".gz"):
            _compress(rotated)
    kept = sorted(glob(path.parent, f"{path.name}.*"))
    # Subtract two for the new log and the file that is renamed below.
    for old in kept[: max(len(kept) - (max_files - 2), 0)]:
        old.unlink()
    # Keep the timestamps in the names increasing, even if the clock was set back.
    stamp = time.strftime(_STAMP, time.gmtime(max([now, *(at + 1 for at in _rotation_times(kept))])))
    path.rename(path.with_name(f"{path.name}.{stamp}"))


def _rotation_times(paths: list[Path]) -> Iterator[int]:
    for path in paths:
        with suppress(ValueError):  # another program's file
            yield calendar.timegm(time.strptime(path.name.removesuffix(".gz").rpartition(".")[2], _STAMP))


def _compress(path: Path) -> None:
    scratch = path.with_name(path.name + ".tmp")
    with path.open("rb") as source, gzip.open(scratch, "wb", compresslevel=6) as target:
        shutil.copyfileobj(source, target)
    scratch.rename(path.with_name(path.name + ".gz"))
    path.unlink()
