"""Checks files against the limits before another program reads them without any, such as Docker Compose.

All other mistakes, such as a missing file or bad syntax, are left to that program, which words them better.
"""

from pathlib import Path
from typing import Any

from knarr.codec import YamlError
from knarr.files.documents import documents
from knarr.files.limits import LimitError
from knarr.kits.system.bounded_read import TooLargeError, read_file


def checked_content(path: Path, bytes_max: int) -> bytes:
    """A file's content; empty if it cannot be read. Raises LimitError, which names the file."""
    try:
        return read_file(path, bytes_max)
    except TooLargeError as error:
        raise LimitError(str(error)) from None
    except OSError, ValueError:  # ValueError: the path has a null byte
        return b""


def checked_documents(data: bytes, name: Path | str) -> list[Any]:
    """A file's documents; none if its syntax is wrong. Raises LimitError, which names the file."""
    try:
        return list(documents(data, odd_spaces=True))
    except LimitError as error:
        raise LimitError(f"{name}: {error}") from None
    except YamlError:
        return []


def values_at(value: Any, path: str) -> list[Any]:
    """The values at a dotted path, where `*` stands for each key. A list on the way stands for its items."""
    found = _flattened([value])
    for step in path.split("."):
        mappings = [each for each in found if isinstance(each, dict)]
        if step == "*":
            found = _flattened([inner for each in mappings for inner in each.values()])
        else:
            found = _flattened([each[step] for each in mappings if step in each])
    return found


def texts_at(value: Any, *paths: str) -> list[str]:
    """The distinct strings at several paths. See `values_at`."""
    return list(dict.fromkeys(each for path in paths for each in values_at(value, path) if isinstance(each, str)))


def _flattened(values: list[Any]) -> list[Any]:
    return [item for each in values for item in (each if isinstance(each, list) else [each])]
