"""postStart and preStop: exec, httpGet, tcpSocket and sleep. Source: pkg/kubelet/lifecycle/handlers.go."""

import asyncio
from typing import TYPE_CHECKING

from knarr.kits.api_level import API_LEVEL
from knarr.kits.tasks import describe_error

from ...runtime import Runtime, RuntimeCallError
from .http_probe import PLAIN_HTTP_ERROR, http_get
from .probe_requests import exec_output, resolve_port, target_host

if TYPE_CHECKING:
    from .. import v1


class HookError(Exception):
    """The hook failed. The message is the same as in kubelet's log for FailedPostStartHook or FailedPreStopHook."""


async def run_hook(
    runtime: Runtime, handler: v1.LifecycleHandler, container: v1.Container, container_id: str, ip: str
) -> None:
    """Run a hook. Every failure becomes a HookError, so that a broken hook cannot block the container's stop."""
    try:
        await _run(runtime, handler, container, container_id, ip)
    except HookError:
        raise
    except Exception as error:
        raise HookError(describe_error(error)) from error


async def _run(
    runtime: Runtime, handler: v1.LifecycleHandler, container: v1.Container, container_id: str, ip: str
) -> None:
    if action := handler.get("exec"):
        command = list(action.get("command") or ())
        try:
            done = await runtime.exec_sync(container_id, command, 0)
        except RuntimeCallError as error:
            raise HookError(
                f"Exec lifecycle hook ({command}) for Container {container['name']!r} failed: {error}"
            ) from None
        if done.code:
            raise HookError(f"command {command} exited with {done.code}: {exec_output(done)}")
    elif http := handler.get("httpGet"):
        # Hooks have no timeout of their own: the pod's grace period ends them.
        try:
            host, port = target_host(http, ip), resolve_port(http["port"], container)
        except ValueError as error:
            raise HookError(str(error)) from None
        where = (host, port, 3600.0, f"kube-lifecycle/{API_LEVEL}")
        outcome = await http_get(http, *where)
        if PLAIN_HTTP_ERROR in outcome.text:
            # Retry without TLS, and drop the Authorization header so that it is not sent in clear text.
            headers = [each for each in http.get("httpHeaders") or () if each["name"].lower() != "authorization"]
            outcome = await http_get({**http, "scheme": "HTTP", "httpHeaders": headers}, *where)
        # Any HTTP status counts as success, because the hook was called.
        if not outcome.ok and not outcome.answered:
            raise HookError(outcome.text)
    elif sleep := handler.get("sleep"):
        await asyncio.sleep(float(sleep.get("seconds") or 0))
    elif "tcpSocket" in handler:
        # This field exists only for old manifests; kubelet refuses it at this point too.
        raise HookError(f"invalid handler: {dict(handler)}")
