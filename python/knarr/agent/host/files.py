"""Reads small files that may be missing, such as those in /proc and /sys."""

import os
from pathlib import Path


def read_or_empty(path: Path | str) -> str:
    """Return the file's text, or "" if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""


def stamp(path: Path | str | None) -> str:
    """A text that changes when the file is replaced, written or made executable; "" if it is missing."""
    try:
        status = os.stat(path or "")
    except OSError, ValueError:
        return ""
    return f"{status.st_ino}:{status.st_size}:{status.st_mtime_ns}:{status.st_mode}"
