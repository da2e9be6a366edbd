"""Makes the node NotReady while it cannot start pods.

A failed start, a changed program or a read-only directory only triggers a check. The check starts a trial pod that
users cannot influence, and only the trial's failure makes the node NotReady. Without a trigger, no trial pod is
started. A trial that times out is inconclusive.
"""

import asyncio
import json
import logging
import math
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from knarr.kits.system.paths import find_program, write_atomic
from knarr.kits.system.presence import exists
from knarr.kits.tasks import Backoff, TaskFailure, TaskHealth
from knarr.network import cni_files

from ..config import AgentConfig, instance_id
from ..daemons.containerd import SHIM_SOCKETS, Containerd
from ..errors import AgentError
from ..host import cni, cni_plugins
from ..host.files import stamp
from ..host.paths import CNI_PLUGINS, START_CHECK_RECORD
from ..host.programs import RUNC_PROGRAMS
from ..runtime import CgroupDriver, Runtime, RuntimeCallError
from ..runtime.disk import read_state
from ..runtime.trial import TrialPod, is_inconclusive, is_slowness
from .status import START_TASK
lazy from ..daemons.docker import ensure_sandbox_image

if TYPE_CHECKING:

    class _Saved(TypedDict):
        stamps: dict[str, str] | None
        failure: str


log = logging.getLogger(__name__)

TRUST_SECONDS = 30.0
"""Failed starts cause at most one trial in this time."""
CONFIRM_SECONDS = 1.0
RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST = 5.0, 30.0


def describe_failure(failure: str) -> str:
    state = "starts pods slowly or not at all" if is_slowness(failure) else "cannot start pods"
    return f"this node {state}: {failure}"


class StartCheck:
    def __init__(
        self,
        config: AgentConfig,
        runtime: Runtime,
        cgroup_driver: CgroupDriver,
        containerd: Containerd | None,
        health: TaskHealth,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._config, self._runtime, self._containerd, self._health = config, runtime, containerd, health
        self._cgroup_driver, self._clock = cgroup_driver, clock
        self._record = config.data_dir / START_CHECK_RECORD
        saved: _Saved = {"stamps": None, "failure": ""}
        saved |= read_state(self._record) or saved
        self._stamps = saved["stamps"]
        self._due, self._retry = -math.inf, Backoff(RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST)
        self.has_failed_start = False
        self._failure, self._is_broken = "", False
        self._report(saved["failure"])

    async def check(self) -> None:
        """Start the trial pod if there is a reason to, and report the result."""
        stamps = await asyncio.to_thread(self._read_stamps)
        before = self._stamps, self._failure
        is_due = (self._failure or self.has_failed_start) and self._clock() >= self._due
        # At a node's first start there are no stamps to compare. No trial is needed then: the host checks are enough.
        if is_due or self._stamps not in (None, stamps):
            try:
                failure = await self._try()
                if failure and not is_inconclusive(failure) and not self._is_broken:
                    await asyncio.sleep(CONFIRM_SECONDS)
                    failure = await self._try()
            except RuntimeCallError:
                return  # The runtime is down, which the node's status reports.
            if is_slowness(failure):
                log.warning("pods start slowly or not at all; the node stays Ready", extra={"reason": failure})
            elif failure or self._failure:
                log.warning("pods cannot start" if failure else "pods can start again", extra={"reason": failure})
            self._report(failure)
            if not failure:
                self._retry.reset()
            self._due = self._clock() + (self._retry.next() if failure else TRUST_SECONDS)
            self.has_failed_start = False
        self._stamps = stamps
        if before != (stamps, self._failure):
            with suppress(OSError):  # Saving can fail: the fault may be that the disk is read-only.
                saved: _Saved = {"stamps": stamps, "failure": self._failure}
                write_atomic(self._record, json.dumps(saved).encode(), durable=False)

    def _report(self, failure: str) -> None:
        self._failure = failure
        # Stay Ready if the cause is a shortage or a high load. A tenant's pods can cause both, and could otherwise
        # get other tenants' pods evicted by making the node NotReady.
        self._is_broken = bool(failure) and not is_inconclusive(failure)
        found = TaskFailure(describe_failure(failure), critical=self._is_broken)
        self._health.set(START_TASK, found if failure else None)

    async def _try(self) -> str:
        """Return why no pod starts, or "". Raises RuntimeCallError if the runtime does not respond."""
        config, info = self._config, await self._runtime.info()
        for directory in (config.pods_dir, config.logs_dir):
            if _is_read_only(directory):
                return f"{directory} is read-only"
        try:
            await self._restore_sandbox_image()
        except AgentError as error:
            return error.message
        host_network = not (info.network_ready and self._has_plain_network())
        handler = self._containerd.host_network_handler() if self._containerd and host_network else ""
        image = "" if config.cri_endpoint else config.sandbox_image
        return await TrialPod(
            self._runtime, instance_id(config), self._cgroup_driver, image, host_network, handler
        ).run()

    async def _restore_sandbox_image(self) -> None:
        if self._containerd is not None:
            await self._containerd.ensure_sandbox_image()
        elif self._config.runtime == "docker":
            await ensure_sandbox_image(self._config, self._runtime)

    def _has_plain_network(self) -> bool:
        """Whether the pod network has only knarr's plugins. Other plugins may look for the trial pod in the API, where
        it does not exist."""
        if not (self._config.own_network and self._config.builtin_network):
            return False
        try:
            network = cni_files.read_network(cni_files.list_files(cni.conf_dir(self._config))[0])
        except OSError, ValueError, IndexError:
            return False
        return all(plugin["type"] in CNI_PLUGINS for plugin in network["plugins"])

    def _read_stamps(self) -> dict[str, str]:
        config, own = self._config, self._containerd
        programs = ["containerd", *(own.default_programs() if own else RUNC_PROGRAMS)]
        stamps = {name: stamp(find_program(name)) for name in programs}
        with suppress(AgentError):
            plugins = cni_plugins.directory(config)
            stamps |= {name: stamp(f"{plugins}/{name}") for name in CNI_PLUGINS}
        directories = [config.pods_dir, config.logs_dir, config.cni_dir / "ipam", SHIM_SOCKETS, Path("/run/netns")]
        directories += [own.dir / name for name in ("root", "state", "runc")] if own else []
        return stamps | {str(each): "read-only" for each in directories if _is_read_only(each)}


def _is_read_only(directory: Path) -> bool:
    return exists(directory) and not os.access(directory, os.W_OK)
