"""The notifier's state between two checks: a file in memory, which the supervisor keeps open.

Each check rewrites it. Other processes of the host read it through /proc. No disk is involved, so an idle host writes
nothing, and a full or read-only data directory changes nothing.
"""

import fcntl
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.cluster.child import create_memory_file
from knarr.cluster.config import Config
from knarr.cluster.supervision.processes import supervisor_of

_NAME: Final = "knarr-notifier"


def create() -> int:
    """Create the in-memory file, and return its descriptor. Raises OSError."""
    return create_memory_file(_NAME)


def find(config: Config) -> Path | None:
    """The file of this host's supervisor; None if no supervisor with a notifier runs."""
    if (supervisor := supervisor_of(config)) is None:
        return None
    with suppress(OSError):
        for path in Path(f"/proc/{supervisor.pid}/fd").iterdir():
            with suppress(FileNotFoundError):  # The descriptor was closed meanwhile.
                if os.readlink(path).startswith(f"/memfd:{_NAME} "):
                    return path
    return None


def read(path: Path) -> bytes:
    """Read the state under a shared lock. Raises OSError."""
    with path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        return file.read()


def read_of_host(config: Config) -> bytes:
    """The state of this host's notifier; empty if there is none, or before its first check."""
    path = find(config)
    try:
        return b"" if path is None else read(path)
    except OSError:  # The supervisor has just ended.
        return b""


def write(path: Path, content: bytes) -> None:
    """Replace the state under an exclusive lock. Raises OSError."""
    with path.open("r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(content)
        file.truncate()
