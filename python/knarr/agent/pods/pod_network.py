"""Reads a pod's network namespace from the host."""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from ..runtime import Sandbox
from .podspec import cgroup
from .shared import WorkerContext

if TYPE_CHECKING:
    from . import v1


async def read_network[T](
    shared: WorkerContext, pod: v1.Pod, sandboxes: Iterable[Sandbox], read: Callable[[Path], T]
) -> T | None:
    """Call `read` in a thread, with the /proc/PID/net of the pod. Returns None if that cannot be read."""
    cgroups = shared.cgroups
    sandbox = next((each for each in sandboxes if each.ready), None)
    # Runtimes such as gVisor and Kata have their own network stack, whose sockets the host does not see.
    if cgroups is None or sandbox is None or pod["spec"].get("runtimeClassName"):
        return None
    group = f"{cgroup(pod, shared.facts())}/{sandbox.id}"
    try:
        return await asyncio.to_thread(lambda: read(cgroups.network_directory(group)))
    except OSError, IndexError, ValueError:  # The sandbox has ended, or has too many sockets.
        return None
