"""Stops a node's pods because the host shuts down. They keep their objects and volumes, and run again after boot.

Nothing here depends on the API server, which may be gone already.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from ..pods.podspec import AGENT_LABEL, POD_GRACE
from ..pods.worker import PodWorker
from ..runtime import ContainerState, Runtime, RuntimeCallError
from .pressure import is_critical

log = logging.getLogger(__name__)

GRACE_SECONDS_MAX, CRITICAL_GRACE_SECONDS_MAX = 420, 90
"""The longest grace periods of normal and critical pods. With margins, they fit the supervisor's ten-minute wait."""
MARGIN_SECONDS = 20
"""The runtime gets this long to kill the remaining containers and release their addresses."""
REPORT_SECONDS = 5.0


async def stop_pods(workers: Callable[[], Sequence[PodWorker]]) -> None:
    """Stop all pods. Critical pods stop last, because the others may need them."""
    for critical, grace in ((False, GRACE_SECONDS_MAX), (True, CRITICAL_GRACE_SECONDS_MAX)):
        stops = {w.name: w.shut_down(grace) for w in workers() if is_critical(w.pod) == critical}
        await _wait_for_all("pods to stop", stops, grace + MARGIN_SECONDS)
    flushes = {w.name: w.flush_status() for w in workers()}
    await _wait_for_all("the API server to accept statuses", flushes, REPORT_SECONDS)


async def stop_containers(runtime: Runtime, instance: str) -> None:
    """Stop containers without their hooks, for an agent that has not yet read its pods."""
    try:
        containers = await runtime.containers({AGENT_LABEL: instance})
    except RuntimeCallError as error:
        log.warning("could not list the containers to stop", extra={"error": error})
        return
    stops = {
        c.id: runtime.stop_container(c.id, min(int(c.annotations.get(POD_GRACE, "30")), GRACE_SECONDS_MAX))
        for c in containers
        if c.state is ContainerState.RUNNING
    }
    await _wait_for_all("containers to stop", stops, GRACE_SECONDS_MAX + MARGIN_SECONDS)


async def _wait_for_all(what: str, waits: Mapping[str, Awaitable[None]], seconds: float) -> None:
    async def wait_for_one(name: str, wait: Awaitable[None]) -> None:
        try:
            async with asyncio.timeout(seconds):
                await wait
        except TimeoutError:
            log.warning("gave up waiting", extra={"for": what, "item": name, "seconds": seconds})
        except RuntimeCallError as error:
            log.warning("gave up waiting", extra={"for": what, "item": name, "error": error})

    await asyncio.gather(*(wait_for_one(name, wait) for name, wait in waits.items()))
