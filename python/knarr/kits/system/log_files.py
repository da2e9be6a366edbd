"""Log files that another process appends to."""

import os
from pathlib import Path

from knarr.kits.system.paths import write_atomic

LOG_BYTES_MAX = 16 << 20


def rotate_if_large(path: Path) -> None:
    """Empty a log that has more than LOG_BYTES_MAX, and keep its end as NAME.1.

    The writer keeps the file open, so the text is copied and the file truncated, like with logrotate's copytruncate.
    """
    try:
        if path.stat().st_size > LOG_BYTES_MAX:
            write_atomic(path.with_name(f"{path.name}.1"), _tail(path, 2 * LOG_BYTES_MAX), 0o600, durable=False)
            os.truncate(path, 0)
    except OSError:  # the file does not exist, or the disk is full; try again later
        return


def _tail(path: Path, size: int) -> bytes:
    with path.open("rb") as file:
        file.seek(max(0, os.fstat(file.fileno()).st_size - size))
        return file.read()
