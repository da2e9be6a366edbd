"""Finds the line of a service, or of one of its keys, in the Compose files."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from knarr.codec import YamlError, yaml_nodes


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
        node = yaml_nodes(file.read_bytes())[0]
    except OSError, YamlError, IndexError:
        return
    for name in path:
        entry = next((each for each in node.entries if each[0].text == name), None)
        if entry is None:
            return
        key, node = entry
        yield key.line
