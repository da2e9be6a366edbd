"""Ends the shims that containerd has forgotten.

On a slow host, containerd can fail to handle a sandbox's exit, and still report its removal as done. The shim then
stays for ever, with its memory and its bundle directory.
"""

import asyncio
import logging
import os
import signal
import time
from collections.abc import Callable

from knarr.containerd import Client, Error
from knarr.kits import tree
from knarr.kits.system.process import Process, stat_fields

from ..host.mounts import unmount_below
from ..runtime import RuntimeCallError
from ..runtime.cri import CALL_SECONDS, CriRuntime
from .containerd import NAMESPACE, Containerd

log = logging.getLogger(__name__)

STRAY_SECONDS = 180.0
"""How long a shim must be without its sandbox."""
EXIT_SECONDS = 10.0
_SEARCH_SECONDS_MAX = 600.0
"""The longest time between two searches for shims. On a slow host, one may start long after its bundle was made."""
_TASKS = "io.containerd.runtime.v2.task"


class StrayShims:
    """Handles stray shims, but only for knarr's own containerd and its namespace for pods."""

    def __init__(self, containerd: Containerd, clock: Callable[[], float] = time.monotonic) -> None:
        self._containerd = containerd
        self._clock = clock
        self._stray_since: dict[Process, float] = {}
        self._shims: list[tuple[Process, str]] = []
        # The mtime of the bundles' directory at the last search, and the time slot of that search.
        self._searched: object = None

    async def sweep(self) -> None:
        """End the shims that have been stray for STRAY_SECONDS. Raises OSError."""
        shims = await asyncio.to_thread(self._find_shims)
        try:
            known = await self._known_ids() if shims else set()
        except Error, RuntimeCallError, TimeoutError:  # Without an answer, no shim counts as stray.
            self._stray_since = {}
            return
        now = self._clock()
        stray = {shim: sandbox for shim, sandbox in shims if sandbox not in known}
        self._stray_since = {shim: self._stray_since.get(shim, now) for shim in stray}
        for shim, sandbox in stray.items():
            if now - self._stray_since[shim] >= STRAY_SECONDS:
                await asyncio.to_thread(self._end, shim, sandbox)

    def _find_shims(self) -> list[tuple[Process, str]]:
        """The running shims. Blocks.

        A search reads the command line of every process on the host, so the result is cached for up to
        _SEARCH_SECONDS_MAX. containerd creates a bundle before it starts a shim, so creating or removing a bundle
        invalidates the cache.
        """
        try:
            changed_at = (self._containerd.dir / "state" / _TASKS / NAMESPACE).stat().st_mtime_ns
        except FileNotFoundError:
            changed_at = None
        if (state := (changed_at, self._clock() // _SEARCH_SECONDS_MAX)) != self._searched:
            self._shims = self._containerd.shims(NAMESPACE)
            self._searched = state
        return [(shim, sandbox) for shim, sandbox in self._shims if shim.alive()]

    async def _known_ids(self) -> set[str]:
        """The ids of the CRI's sandboxes and of containerd's containers, including other clients' containers."""
        runtime = CriRuntime(self._containerd.endpoint)
        try:
            async with asyncio.timeout(CALL_SECONDS), Client(self._containerd.endpoint, NAMESPACE) as client:
                containers = {each.container.id async for each in client.containers.list_stream()}
                return containers | {sandbox.id for sandbox in await runtime.sandboxes()}
        finally:
            await runtime.close()

    def _end(self, shim: Process, sandbox: str) -> None:
        if _has_running_child(shim):
            return
        shim.signal(signal.SIGKILL)
        if not shim.wait(EXIT_SECONDS):
            return
        log.warning("ended a shim whose sandbox is gone", extra={"pid": shim.pid, "sandbox": sandbox})
        self._containerd.remove_shim_socket(sandbox)
        for part in ("state", "root") if sandbox.isalnum() else ():
            directory = self._containerd.dir / part / _TASKS / NAMESPACE / sandbox
            unmount_below(directory)
            tree.remove(directory)


def _has_running_child(parent: Process) -> bool:
    """Whether a shim has a living child. A container's first process is a child of its shim."""
    processes = (stat_fields(f"/proc/{name}/stat") for name in os.listdir("/proc") if name.isdecimal())
    return any(fields[0] not in "ZX" and int(fields[1]) == parent.pid for fields in processes if fields)
