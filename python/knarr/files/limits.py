"""The limits on what a YAML or JSON file holds. docs/reference/limits.md lists them.

The core protects itself in each call. But a file has many documents, which are parsed one by one, and a command wraps
them in Lists and patches. So the limits here apply to the whole file, and leave some levels of nesting spare.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from knarr.codec import CodecError, YamlError

DEPTH_MAX: Final = 500
#: The size of a file's keys and values, with aliases expanded. Each counts with its text plus `_VALUE_BYTES`.
EXPANDED_BYTES_MAX: Final = 256 << 20
_VALUE_BYTES: Final = 32
#: A small file gets less. Text without aliases stays below this, even if it is as dense as `{a,b,c}`.
_EXPANDED_BYTES_BASE: Final = 8 << 20
_EXPANDED_BYTES_PER_BYTE: Final = 64

_TOO_DEEP: Final = f"it is nested deeper than the limit of {DEPTH_MAX} levels"
_TOO_MANY_VALUES: Final = f"its values take more than the limit of {EXPANDED_BYTES_MAX >> 20} MiB"
_EXCESSIVE_ALIASING: Final = "document contains excessive aliasing"
#: JSON up to and including the next sign that a key or value follows.
_JSON_STEP: Final = rb"""(?:"(?:[^"\\]++|\\.)*+"|[^",:\[{]++)*+[,:\[{]"""


class LimitError(YamlError):
    """A file exceeds a limit. The caller adds the file's name to the message."""


@contextmanager
def naming_limits() -> Iterator[None]:
    """Convert the core's errors about its limits to a LimitError that states the limit."""
    try:
        yield
    except CodecError as error:
        if type(error) is CodecError:  # A parser raises the base class only for its depth limit.
            raise LimitError(_TOO_DEEP) from None
        if str(error).endswith(_TOO_MANY_VALUES):
            raise LimitError(_TOO_MANY_VALUES) from None
        if str(error).endswith(_EXCESSIVE_ALIASING):
            limit = f"{_EXPANDED_BYTES_BASE >> 20} MiB plus 16 times its size"
            raise LimitError(f"{error}: its aliases copy more than the limit of {limit}") from None
        raise


def check_json_size(data: bytes) -> None:
    """Raises LimitError if parsing this JSON would take too much memory."""
    count_max = EXPANDED_BYTES_MAX // _VALUE_BYTES
    may_exceed = sum(map(data.count, b",:[{")) >= count_max  # This is quick, but also counts the signs in strings.
    if may_exceed and re.match(rb"(?:%b){%d}+" % (_JSON_STEP, count_max), data):
        raise LimitError(_TOO_MANY_VALUES)


class Budget:
    """What the remaining documents of one file may take."""

    def __init__(self, file_bytes: int) -> None:
        self._bytes_max = min(_EXPANDED_BYTES_BASE + _EXPANDED_BYTES_PER_BYTE * file_bytes, EXPANDED_BYTES_MAX)
        self._bytes = 0

    def charge(self, document: Any) -> None:
        """Count a document. Raises LimitError if it is too deep, or if the file has become too large."""
        level = [document]
        for _ in range(DEPTH_MAX + 1):
            self._bytes += _VALUE_BYTES * len(level) + sum(len(each) for each in level if type(each) is str)
            if self._bytes > self._bytes_max:
                raise LimitError(self._size_problem())
            collections = [each for each in level if isinstance(each, (dict, list))]
            if not collections:
                return
            level = []
            for collection in collections:
                level += collection
                if isinstance(collection, dict):
                    level += collection.values()
        raise LimitError(_TOO_DEEP)

    def _size_problem(self) -> str:
        if self._bytes_max == EXPANDED_BYTES_MAX:
            return _TOO_MANY_VALUES
        return f"{_EXCESSIVE_ALIASING}: its aliases expand the file beyond the limit of {self._bytes_max >> 20} MiB"
