"""Remembers the logs that are removed while the store cannot be opened, until the store can record their loss."""

import json
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import glob
lazy from knarr._core import LogStore

from ..host.files import read_or_empty

GAPS_MAX = 4096
"""Beyond this, the oldest gaps are dropped. The store itself keeps the details of far fewer losses."""


class Gap(NamedTuple):
    namespace: str
    pod: str
    uid: str
    container: str
    until_ns: int


class Gaps:
    """The pending gaps. They are in memory, because the disk may be full, and in `file`, for the next agent.

    The methods block, and raise OSError.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lock = threading.Lock()
        self._pending: list[Gap] = []
        with suppress(ValueError, TypeError):  # The file is missing or damaged.
            self._pending = [Gap(*fields) for fields in json.loads(read_or_empty(file))]

    @property
    def are_pending(self) -> bool:
        return bool(self._pending)

    def add(self, paths: Iterable[Path]) -> None:
        """Add a gap for each log that has lines. A path is a container's log file or a pod's log directory."""
        files = [file for path in paths for file in ([path] if path.suffix == ".log" else glob(path, "*/*.log"))]
        if gaps := [gap for file in files if (gap := _gap_of(file))]:
            with self._lock:
                self._pending = list(dict.fromkeys(self._pending + gaps))[-GAPS_MAX:]
                write_atomic(self._file, json.dumps(self._pending).encode(), 0o600)

    def move_to(self, store: LogStore) -> None:
        with self._lock:
            # If the store cannot save the gaps, it keeps them in memory and tries again itself.
            gaps, self._pending = self._pending, []
            store.record_gaps(gaps)
            self._file.unlink(missing_ok=True)


def _gap_of(file: Path) -> Gap | None:
    """The gap that the removal of NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log leaves, or None if the log has no lines."""
    written_ns = []
    for each in glob(file.parent, f"{file.name}*"):
        with suppress(FileNotFoundError):  # Docker's log is a link, which outlives its target.
            if (status := each.stat()).st_size:
                written_ns.append(status.st_mtime_ns)
    namespace, pod, uid = file.parent.parent.name.split("_", 2)
    return Gap(namespace, pod, uid, file.parent.name, max(written_ns)) if written_ns else None
