"""Starts and removes a test pod, so that the agent can distinguish a broken node from a user's broken pod."""

import asyncio
import logging
import re
import secrets
from dataclasses import dataclass

from ..host.cgroups import Cgroups, trial_path
from ..pods.podspec import AGENT_LABEL, POD_UID, TRIAL_UID
from . import (
    CgroupDriver,
    ContainerSpec,
    ContainerState,
    Namespaces,
    Runtime,
    RuntimeCallError,
    SandboxSpec,
    Security,
)

log = logging.getLogger(__name__)

LEFTOVERS_MAX = 3
"""A broken runtime may be unable to remove sandboxes. No more than these pile up."""
_HANDLER_LABEL = "knarr.dev/trial-handler"
"""Keeps the leftovers of a broken handler from failing the trials of the others."""
_SHORTAGE = re.compile(
    "no IP addresses available|no space left|quota exceeded|too many open files|cannot allocate memory"
    "|resource temporarily unavailable|exchange full|failed to create new OS thread|out of memory|no buffer space",
    re.IGNORECASE,
)
TIMED_OUT = "the trial pod timed out"
_SLOWNESS = re.compile(r"timed out|\btimeout\b|deadline exceeded|context canceled|is reserved for", re.IGNORECASE)
"""The runtime has timeouts of its own. A name stays reserved while it still works on a call that has timed out."""


def is_slowness(failure: str) -> bool:
    return _SLOWNESS.search(failure) is not None


def is_inconclusive(failure: str) -> bool:
    """Whether this failure can also occur on a working node: slowness, or a shortage that pods can cause."""
    return is_slowness(failure) or _SHORTAGE.search(failure) is not None


@dataclass(frozen=True)
class TrialPod:
    runtime: Runtime
    instance: str
    cgroup_driver: CgroupDriver
    image: str  # the image of the pod's container; "" for a pod without one
    host_network: bool = True
    handler: str = ""

    async def run(self) -> str:
        """Return why the pod does not start, or ""."""
        try:
            await self._remove()
            await self._start()
            return ""
        except RuntimeCallError as error:
            if error.timed_out or is_slowness(error.details):
                log.warning(TIMED_OUT, extra={"error": error})
                return TIMED_OUT
            # Leave out ids and times, so that the same fault has the same text. The cause is at the end.
            text = re.sub(r'[0-9a-f]{64}|time="[^"]*"|[\x00-\x1f]', "", error.details).replace(' ""', "")
            if len(text) > 320 and (shortage := _SHORTAGE.search(text)):
                text = text[: shortage.end()]  # A stack trace may follow the cause.
            return text if len(text) <= 320 else f"{text[:100]} ... {text[-215:]}"
        finally:
            try:
                await self._remove()
            except RuntimeCallError as error:
                log.info("could not remove the trial pod", extra={"error": error})
            await self._remove_cgroup()

    @property
    def _labels(self) -> dict[str, str]:
        return {AGENT_LABEL: self.instance, POD_UID: TRIAL_UID, _HANDLER_LABEL: self.handler or "-"}

    async def _start(self) -> None:
        # Use a random attempt number, so that no name is reused. If a start is unfinished, the runtime keeps the
        # sandbox's name reserved but does not list the sandbox. That includes starts by an earlier agent.
        attempt = secrets.randbits(31)
        namespaces, security = Namespaces(host_network=self.host_network), Security(seccomp="RuntimeDefault")
        spec = SandboxSpec(
            f"{TRIAL_UID}-{self.handler}".rstrip("-"),
            "kube-system",
            self.instance,
            attempt,
            labels=self._labels,
            cgroup_parent=trial_path(self.instance, self.cgroup_driver),
            namespaces=namespaces,
            security=security,
            runtime_handler=self.handler,
        )
        sandbox = await self.runtime.run_sandbox(spec)
        if self.image:
            wanted = ContainerSpec("pause", attempt, self.image, labels=self._labels, namespaces=namespaces)
            container = await self.runtime.create_container(sandbox, wanted, spec)
            await self.runtime.start_container(container)
            if (found := await self.runtime.container(container)).state is ContainerState.EXITED:
                raise RuntimeCallError(f"the program of {self.image} exits with {found.exit_code}")

    async def _remove(self) -> None:
        """Remove the pod's sandboxes. Raises RuntimeCallError if too many remain."""
        errors: list[RuntimeCallError] = []
        for sandbox in await self.runtime.sandboxes(self._labels):
            try:
                await self.runtime.stop_sandbox(sandbox.id)
                await self.runtime.remove_sandbox(sandbox.id)
            except RuntimeCallError as error:
                errors.append(error)
        if len(errors) >= LEFTOVERS_MAX:
            raise errors[-1]

    async def _remove_cgroup(self) -> None:
        """Remove the pod's cgroup, and kill what an unfinished start has left in it."""
        try:
            await asyncio.to_thread(Cgroups.detect().remove, trial_path(self.instance, self.cgroup_driver), kill=True)
        except OSError as error:
            log.info("could not remove the trial pod's cgroup", extra={"error": error})
