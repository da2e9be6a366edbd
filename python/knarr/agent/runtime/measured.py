"""Counts and times the calls of any runtime.

Source of the names: Kubernetes 1.34, pkg/kubelet/kuberuntime/instrumented_services.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, cast

from .. import metrics
from . import Runtime, RuntimeCallError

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
"""By the method of `Runtime`."""


def measured(runtime: Runtime) -> Runtime:
    return cast("Runtime", _Measured(runtime))


class _Measured:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._runtime, name)
        return partial(_call, OPERATIONS[name], found) if name in OPERATIONS else found


async def _call(operation: str, method: Callable[..., Awaitable[Any]], /, *arguments: Any, **keywords: Any) -> Any:
    metrics.RUNTIME_CALLS.increment(operation)
    metrics.RUNTIME_ERRORS.start(operation)
    try:
        with metrics.RUNTIME_DURATION.time(operation):
            return await method(*arguments, **keywords)
    except RuntimeCallError:
        metrics.RUNTIME_ERRORS.increment(operation)
        raise
