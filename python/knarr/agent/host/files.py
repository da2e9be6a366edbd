"""Reads small files that may be missing, such as those in /proc and /sys."""

from pathlib import Path


def read_or_empty(path: Path | str) -> str:
    """Return the file's text, or "" if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""
