"""Records on disk which containers were interrupted.

Two records survive a reboot. One lists the containers stopped by the host's shutdown. The other lists the containers
superseded by a restart of their whole pod. A third record survives a restart of the agent, and lists the containers
whose postStart hook is unfinished.

Many programs exit with 0 on SIGTERM. Without the shutdown record, a Job that was interrupted would count as complete.
"""

import logging
import signal
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from knarr.kits.system.paths import write_atomic

from ..runtime import Container, ContainerState

log = logging.getLogger(__name__)

SHUTDOWN_FILE, RESTART_FILE = "interrupted", "superseded"
REASON = "NodeShutdown"


def read(file: Path) -> set[str]:
    """Return the ids of the interrupted containers."""
    try:
        return set(file.read_text(errors="replace").split())
    except FileNotFoundError:
        return set()


def write(file: Path, container_ids: Iterable[str]) -> None:
    """Record the ids of the containers.

    A failure is only logged, so that a full disk does not keep containers from stopping.
    """
    try:
        write_atomic(file, "\n".join(container_ids).encode())
    except OSError as error:
        log.warning("could not record the interrupted containers", extra={"path": file, "error": error})


def hook_file(directory: Path, name: str) -> Path:
    """The file that marks a postStart hook as unfinished.

    The file holds the container's attempt number, and is written before the container starts.
    """
    return directory / f"post-start-{name}"


def with_unfinished_hooks(directory: Path, containers: Iterable[Container]) -> set[str]:
    """The ids of the containers whose postStart hook was interrupted by an agent restart. Skips exited containers."""
    alive = (each for each in containers if each.state is not ContainerState.EXITED)
    return {each.id for each in alive if str(each.attempt) in read(hook_file(directory, each.name))}


def as_failed(container: Container) -> Container:
    """Report an interrupted container as failed once it has exited."""
    if container.state is not ContainerState.EXITED:
        return container
    return replace(container, exit_code=container.exit_code or 128 + signal.SIGTERM, reason=REASON)
