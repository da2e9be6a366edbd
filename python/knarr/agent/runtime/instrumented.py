"""Counts and times the calls of any runtime, and gives each namespace a share of them.

Source of the names: Kubernetes, pkg/kubelet/kuberuntime/instrumented_services.go.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, cast

from knarr.kits.shares import FairSlots

from .. import metrics
from ..pools import slots
from . import Runtime, RuntimeCallError
from .gate import CallGate

OPERATIONS: Final = {
    "info": "status",
    "run_sandbox": "run_podsandbox",
    "stop_sandbox": "stop_podsandbox",
    "remove_sandbox": "remove_podsandbox",
    "sandbox": "podsandbox_status",
    "sandboxes": "list_podsandbox",
    "create_container": "create_container",
    "start_container": "start_container",
    "update_container": "update_container",
    "stop_container": "stop_container",
    "remove_container": "remove_container",
    "container": "container_status",
    "containers": "list_containers",
    "exec_sync": "exec_sync",
    "exec_url": "exec",
    "attach_url": "attach",
    "port_forward_url": "port_forward",
    "reopen_log": "reopen_container_log",
    "image": "image_status",
    "images": "list_images",
    "pull_image": "pull_image",
    "remove_image": "remove_image",
    "image_filesystem": "image_fs_info",
    "stats": "list_container_stats",
}
"""Maps each method of `Runtime` to kubelet's name for the operation."""
_POOLS: Final = (
    ("run_sandbox",),
    ("start_container", "update_container"),
    ("stop_sandbox", "remove_sandbox", "remove_container"),
    ("sandbox", "container", "image"),
)
"""Each group has its own pool, so that hanging calls do not delay other groups. Creations, pulls, probes and hooks are
limited by their callers. Stopping a container never waits, because its grace period is running."""
CALLS_SHARE = 32


def instrument(runtime: Runtime, gate: CallGate | None = None) -> Runtime:
    return cast("Runtime", _InstrumentedRuntime(runtime, gate))


class _InstrumentedRuntime:
    def __init__(self, runtime: Runtime, gate: CallGate | None) -> None:
        self._runtime, self._gate = runtime, gate
        self._slots: dict[str, FairSlots] = {}
        for names in _POOLS:
            self._slots |= dict.fromkeys(names, slots(CALLS_SHARE))

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._runtime, name)
        if name in OPERATIONS:
            found = partial(_call_with_metrics, OPERATIONS[name], found)
            if self._gate is not None:
                found = partial(self._gate.call, name, found)
        return partial(_call_in_slot, self._slots[name], found) if name in self._slots else found


async def _call_in_slot(
    pool: FairSlots, method: Callable[..., Awaitable[Any]], /, *arguments: Any, **keywords: Any
) -> Any:
    async with pool.hold():
        return await method(*arguments, **keywords)


async def _call_with_metrics(
    operation: str, method: Callable[..., Awaitable[Any]], /, *arguments: Any, **keywords: Any
) -> Any:
    metrics.RUNTIME_CALLS.increment(operation)
    metrics.RUNTIME_ERRORS.start(operation)
    try:
        with metrics.RUNTIME_DURATION.time(operation):
            return await method(*arguments, **keywords)
    except RuntimeCallError:
        metrics.RUNTIME_ERRORS.increment(operation)
        raise
