"""Finds the line of a service, or of one of its keys, in the Compose files."""

import os
from collections.abc import Iterator, Sequence
from functools import cached_property, lru_cache
from pathlib import Path

from knarr.codec import CodecError, YamlNode, yaml_nodes
from knarr.kits.system.bounded_read import read_file


def position_of(files: Sequence[Path], title: str, keys: Sequence[str] = ()) -> str:
    """The position of a service or key, such as `compose.yaml, line 12`.

    Returns "" if none of the files defines the service directly, for example if it comes from `include`.

    keys: the path of a key within the service. The last file that sets the key counts. If no file sets it, the first
    file that has the service counts.
    """
    found = [(lines, file) for file in files if len(lines := list(_lines(file, ["services", title, *keys]))) > 1]
    if not found:
        return ""
    lines, file = max(reversed(found), key=lambda each: len(each[0]))
    if len(lines) == 2:
        lines, file = found[0]
    name = os.path.relpath(file)
    return f"{file if name.startswith('..') else name}, line {lines[-1]}"


def _lines(file: Path, path: Sequence[str]) -> Iterator[int]:
    """The line number of each key in `path`. Stops at the first key that the file lacks."""
    try:
        status = file.stat()
        key = _top_level(file, (status.st_ino, status.st_size, status.st_mtime_ns))
    except OSError:
        return
    for name in path:
        if name not in key.inner:
            return
        key = key.inner[name]
        yield key.line


class _Key:
    """A key's line, and the keys of its value."""

    def __init__(self, line: int, value: YamlNode | None) -> None:
        self.line = line
        self._value = value

    @cached_property
    def inner(self) -> dict[str, _Key]:
        entries = self._value.entries if self._value else []
        return {key.text: _Key(key.line, value) for key, value in reversed(entries)}


@lru_cache(maxsize=32)
def _top_level(file: Path, _version: tuple[int, ...]) -> _Key:
    """Parse a file once for each version of it, because every warning asks for a position. Raises OSError."""
    try:
        return _Key(0, yaml_nodes(read_file(file))[0])
    except CodecError, IndexError:
        return _Key(0, None)
