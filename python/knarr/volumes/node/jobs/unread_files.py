"""Decides why restic missed a file: either a pod deleted the file, or the file is unreadable.

restic's error messages do not always tell, because old versions report some errors without a cause.
"""

import ctypes
import errno
import json
import struct
import time
from pathlib import Path
from typing import Final

from knarr.kits import tree

_AT_EMPTY_PATH: Final = 0x1000
_STATX_BTIME: Final = 0x800
_STATX: Final = struct.Struct("=I76xqI164x")  # stx_mask, and the seconds and nanoseconds of stx_btime
_libc = ctypes.CDLL(None)


class UnreadFiles:
    """Collects the errors of one `restic backup --json` that runs in the parent of `directory`.

    Create this object when restic starts.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._began_ns = time.time_ns()
        self._doubtful: list[str] = []
        self.count = 0

    def add(self, line: str) -> None:
        """Add a line of restic's standard error."""
        try:
            report = json.loads(line)
            if report["message_type"] != "error":
                return
            error = report["error"]
        except ValueError, KeyError, TypeError:
            return
        self.count += 1
        if error.get("Err") != errno.ENOENT and not error.get("message", "").endswith("no such file or directory"):
            self._doubtful.append(line)

    def first_failure(self) -> str | None:
        """The first error about a file that existed during the whole backup. Blocks."""
        return next((line for line in self._doubtful if not self._is_gone_or_new(json.loads(line).get("item"))), None)

    def _is_gone_or_new(self, item: str | None) -> bool:
        if not item or "\N{REPLACEMENT CHARACTER}" in item:  # JSON garbles a name that is not UTF-8.
            return False
        parent = self._directory.parent.resolve()  # restic's absolute paths have no links.
        try:
            *directories, name = (parent / item).relative_to(parent / self._directory.name).parts
            with tree.open_directory(self._directory, directories) as holder, tree.open_nofollow(name, holder) as file:
                return _birth_time_ns(file) > self._began_ns
        except FileNotFoundError, NotADirectoryError:
            return True
        except OSError, ValueError:
            return False


def _birth_time_ns(descriptor: int) -> int:
    """A file's creation time; 0 if the system does not know it."""
    status = ctypes.create_string_buffer(_STATX.size)
    if not hasattr(_libc, "statx") or _libc.statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, status) != 0:
        return 0
    mask, seconds, nanoseconds = _STATX.unpack(status.raw)
    return int(seconds * 1_000_000_000 + nanoseconds) if mask & _STATX_BTIME else 0
