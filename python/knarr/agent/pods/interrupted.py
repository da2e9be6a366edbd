"""Remembers across a reboot which containers the host's shutdown stopped.

Many programs exit with 0 on SIGTERM. Without this record, a Job that was interrupted would count as complete.
"""

from __future__ import annotations

import signal
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from knarr.kits.system.paths import write_atomic

from ..runtime import Container, ContainerState

FILE = "interrupted"
REASON = "NodeShutdown"


def read(pod_dir: Path) -> set[str]:
    """Return the ids of the interrupted containers."""
    try:
        return set((pod_dir / FILE).read_text().split())
    except FileNotFoundError:
        return set()


def write(pod_dir: Path, container_ids: Iterable[str]) -> None:
    write_atomic(pod_dir / FILE, "\n".join(container_ids).encode())


def as_failed(container: Container) -> Container:
    """Report an interrupted container as failed once it has exited."""
    if container.state is not ContainerState.EXITED:
        return container
    return replace(container, exit_code=container.exit_code or 128 + signal.SIGTERM, reason=REASON)
