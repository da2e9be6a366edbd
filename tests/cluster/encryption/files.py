"""Searches a data directory for a value, also inside the sectors of log segments and the pages of snapshots."""

import hashlib
from collections.abc import Iterator
from compression import zstd
from contextlib import suppress
from pathlib import Path

SECTOR_BYTES, SECTOR_HEADER_BYTES = 512, 24


def holders(directory: Path, value: bytes) -> list[str]:
    """The files that contain the value."""
    found = []
    for path in sorted(directory.rglob("*")):
        with suppress(FileNotFoundError):  # a temporary file of a running server
            if path.is_file() and any(value in part for part in contents(path)):
                found.append(str(path.relative_to(directory)))
    return found


def contents(path: Path) -> Iterator[bytes]:
    data = path.read_bytes()
    if path.suffix == ".seg":
        sectors = range(0, len(data.rstrip(b"\0")), SECTOR_BYTES)
        yield b"".join(data[at + SECTOR_HEADER_BYTES : at + SECTOR_BYTES] for at in sectors)
    elif data[8:16] == b"knarrsnp":
        yield from pages(data)
    else:
        yield data


def pages(data: bytes) -> Iterator[bytes]:
    at = 8 + int.from_bytes(data[:4], "little")  # the first page is not compressed
    while length := int.from_bytes(data[at : at + 4], "little"):
        yield zstd.decompress(data[at + 8 : at + 8 + length])
        at += 8 + length


def digests(directory: Path) -> dict[str, str]:
    return {path.name: hashlib.sha1(path.read_bytes()).hexdigest() for path in directory.iterdir()}
