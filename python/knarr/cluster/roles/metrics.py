"""The part of a master's /metrics that comes from its data directory, and from the controllers' process."""

import os
import socket
from contextlib import suppress
from pathlib import Path

from knarr.cluster.config import Config
from knarr.kits import process_metrics
from knarr.kits.prometheus import Family, gauge, render_text
from knarr.kits.system.paths import short_socket_path

CONTROLLERS_SECONDS = 3.0
"""How long a scrape waits for the controllers. Prometheus gives it ten seconds."""


def master_metrics(config: Config) -> str:
    paths = config.paths
    controllers = read_controller_metrics(paths.controllers_metrics)
    families = [
        gauge("knarr_controllers_up", "Whether this master's controllers responded.", int(controllers is not None)),
        process_metrics.certificates(process_metrics.certificate_expiry(paths.pki)),
        *([] if config.store else store_disk_metrics(paths.store)),
    ]
    return render_text(families) + (controllers or "")


def read_controller_metrics(path: Path) -> str | None:
    """The controllers' metrics; None unless the whole response arrives."""
    try:
        with socket.socket(socket.AF_UNIX) as connection, short_socket_path(path) as address:
            connection.settimeout(CONTROLLERS_SECONDS)
            connection.connect(address)
            connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            with connection.makefile("rb") as response:
                head, _, body = response.read().partition(b"\r\n\r\n")
    except OSError:
        return None
    return body.decode() if head.endswith(b"Content-Length: %d" % len(body)) else None


def store_disk_metrics(directory: Path) -> list[Family]:
    used = 0
    for file in directory.iterdir():
        with suppress(FileNotFoundError):  # a snapshot has replaced the file
            used += file.stat().st_blocks * 512
    disk = os.statvfs(directory)
    size, available = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
    return [
        gauge("knarr_store_disk_bytes", "Size of the store's log and snapshots.", used),
        gauge("knarr_store_filesystem_size_bytes", "Size of the store's file system.", size),
        gauge("knarr_store_filesystem_available_bytes", "Free space on the store's file system.", available),
    ]
