"""The metrics of volumes: how full their file systems are, and how long it takes to mount them.

Source: Kubernetes, pkg/volume/metrics_statfs.go, and the names of the plugins in pkg/volume.
"""

import asyncio
import logging
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from .. import metrics
from .csi.statistics import CALL_SECONDS
from .disk_queue import in_disk_thread
from .files import PLUGINS

log = logging.getLogger(__name__)

_PLUGINS: Final = PLUGINS | {
    "image": "image",
    "emptyDir": "empty-dir",
    "hostPath": "host-path",
    "local": "local-volume",
    "nfs": "nfs",
}


def plugin_name(source: Mapping[str, Any], is_registered: Callable[[str], bool]) -> str:
    """Return the metric label for a pod's volume or a PersistentVolume's spec. Users can name any CSI driver, so only
    drivers that are registered on this node appear in the label."""
    if "csi" in source:
        driver = source["csi"].get("driver", "")
        return f"kubernetes.io/csi:{driver}" if is_registered(driver) else "kubernetes.io/csi"
    return next((f"kubernetes.io/{name}" for kind, name in _PLUGINS.items() if kind in source), "N/A")


@contextmanager
def time_operation(name: str, plugins: Callable[[], Iterable[str]]) -> Iterator[None]:
    """Time an operation on volumes. `plugins` is called at the end, because only then is a claim's plugin known."""
    began = time.monotonic()

    def record(status: str) -> None:
        for plugin in plugins():
            metrics.STORAGE.observe(time.monotonic() - began, plugin, name, status, "false")

    try:
        yield
    except Exception:
        record("fail-unknown")
        raise
    record("success")


class FilesystemUsage:
    """Measures a volume's file system. A hanging call, as on NFS, blocks only one thread and never a scrape."""

    def __init__(self) -> None:
        self._running: asyncio.Future[dict[str, int]] | None = None

    async def measure(self, path: Path) -> dict[str, int]:
        """The fields of the stats summary; empty if there is no result in time."""
        if self._running is None or self._running.done():
            self._running = in_disk_thread(lambda: _filesystem_stats(path))
        running = self._running
        await asyncio.wait((running,), timeout=CALL_SECONDS)
        return running.result() if running.done() else {}


def _filesystem_stats(path: Path) -> dict[str, int]:
    try:
        disk = os.statvfs(path)
    except OSError as error:
        log.warning("could not measure a volume", extra={"path": path, "error": error})
        return {}
    return {
        "capacityBytes": disk.f_blocks * disk.f_frsize,
        "availableBytes": disk.f_bavail * disk.f_frsize,
        "usedBytes": (disk.f_blocks - disk.f_bfree) * disk.f_frsize,
        "inodes": disk.f_files,
        "inodesFree": disk.f_ffree,
        "inodesUsed": disk.f_files - disk.f_ffree,
    }
