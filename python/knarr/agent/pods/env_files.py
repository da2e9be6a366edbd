"""Reads the files of `fileKeyRef` variables. The pod writes these files, so their type, size and links are untrusted.

Source: Kubernetes, pkg/kubelet/util/env/env_util.go.
"""

import re
from collections.abc import Callable, Collection
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.kits import tree
from knarr.kits.text.gofmt import quoted

from ..volumes import VolumeError, subpath
from .env import ConfigError, FileName

if TYPE_CHECKING:
    from . import v1

FILES_MAX, BYTES_MAX = 32, 1 << 20
"""The limits for all env files of one container together."""
UNREADABLE = "couldn't parse env file"
_ENTRY = re.compile(
    r"""[ \t\n]* (?![ \t\n])
    (?: \#.*\n
      | (?P<key>[^=\n]+) (?<![ \t]) = (?: '(?P<value>[^']*)' [ \t]* (?:\#.*)? | [ \t].* ) \n
      | \Z
    )""",
    re.VERBOSE,
)
"""A comment, KEY='VALUE', or the end. As in a shell, a blank after the = makes the value empty."""


def references(container: v1.Container) -> dict[FileName, list[v1.FileKeySelector]]:
    found: dict[FileName, list[v1.FileKeySelector]] = {}
    for variable in container.get("env") or ():
        if ref := (variable.get("valueFrom") or {}).get("fileKeyRef"):
            found.setdefault((ref["volumeName"], ref["path"]), []).append(ref)
    return found


def read(names: Collection[FileName], volume_path: Callable[[str], Path | None]) -> dict[FileName, tuple[Path, bytes]]:
    """Return each file's path on the host and its content. Blocks. Raises ConfigError."""
    if len(names) > FILES_MAX:
        raise ConfigError(f"the container uses more than {FILES_MAX} env files")
    files, bytes_left = {}, BYTES_MAX
    for volume, path in names:
        if (root := volume_path(volume)) is None:
            raise ConfigError(f'cannot find the volume "{volume}" referenced by FileKeyRef')
        content = _read_below(root.resolve(), path.lstrip("/"), bytes_left + 1)
        if (bytes_left := bytes_left - len(content)) < 0:
            raise ConfigError(f"the container's env files are larger than {BYTES_MAX >> 20} MiB")
        files[volume, path] = root / path.lstrip("/"), content
    return files


def _read_below(root: Path, path: str, bytes_max: int) -> bytes:
    try:
        target = subpath.resolve(root, path).relative_to(root)
        with tree.open_directory(root, target.parent.parts) as parent, tree.open_file(target.name, parent) as file:
            return file.read(bytes_max)
    except FileNotFoundError:
        raise ConfigError(UNREADABLE) from None
    except OSError, VolumeError:
        raise ConfigError(f"{UNREADABLE}: {path} is not a regular file inside its volume") from None


def resolve(path: Path, content: bytes, refs: Collection[v1.FileKeySelector]) -> dict[str, str]:
    """Return the values that are not empty. Raises ConfigError if a required key has none."""
    values = {key: value for key, value in parse(content, {ref["key"] for ref in refs}).items() if value}
    for ref in refs:
        if ref["key"] not in values and not ref.get("optional"):
            raise ConfigError(f"environment variable key {quoted(ref['key'])} not found in file {quoted(str(path))}")
    return values


def parse(content: bytes, keys: Collection[str]) -> dict[str, str]:
    """Find the first value of each key. Raises ConfigError at a malformed line, unless all keys are already found."""
    text = (content.decode(errors="surrogateescape") + "\n").replace("\r\n", "\n")
    values: dict[str, str] = {}
    position = 0
    while position < len(text) and len(values) < len(keys):
        if (entry := _ENTRY.match(text, position)) is None:
            raise ConfigError(UNREADABLE)
        if entry["key"] in keys:
            values.setdefault(entry["key"], entry["value"] or "")
        position = entry.end()
    return values
