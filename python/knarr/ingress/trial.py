"""Tests the user's arguments in a trial pod before the running Traefik gets them. The trial pod receives no requests.

A rolling update alone is not safe enough. With bad arguments it keeps the old pods, but only until those pods or their
hosts restart.
"""

import copy
from contextlib import suppress
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Client, Object
from knarr.client.resources import DAEMON_SETS, PODS
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.ingress.health import find
from knarr.ingress.settings import NAME, NAMESPACE, own_object
from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls

POD: Final = "trial"
SECONDS_MAX: Final = 300
POLL_SECONDS: Final = 0.5
HINT: Final = "nothing was changed; correct --traefik-arg, or remove them all with `--traefik-arg none`"


async def try_arguments(client: Client, daemon_set: Object, say: Say) -> None:
    """Start a trial pod from this DaemonSet. Raises Refusal if the pod does not get ready.

    Does nothing if Traefik is not installed yet, or if its image and arguments are unchanged.
    """
    installed = await find(client, DAEMON_SETS, NAME)
    if installed is None or _command_of(installed) == _command_of(daemon_set):
        return
    say("trying the arguments in a pod that gets no requests")
    await remove(client)
    await client.create(PODS, _pod_of(daemon_set), NAMESPACE)
    try:
        async for _ in Polls(Deadline(SECONDS_MAX), POLL_SECONDS):
            if not (cause := pending(await client.get(PODS, POD, NAMESPACE))):
                break
        else:
            raise Refusal(f"Traefik did not get ready with these arguments in {SECONDS_MAX} s: {cause}", HINT)
    finally:
        await remove(client)


async def remove(client: Client) -> None:
    with suppress(NotFound):
        await client.delete(PODS, POD, NAMESPACE, grace_period=0)


def pending(pod: Object) -> str:
    """Why the pod is not ready yet; "" if it is. Raises Refusal if it has ended."""
    status = pod.get("status", {})
    container: Object = next(iter(status.get("containerStatuses") or ()), {})
    state = container.get("state", {})
    if container.get("ready"):
        return ""
    if "terminated" in state or status.get("phase") == "Failed":
        output = status.get("message") or state.get("terminated", {}).get("message") or "it has ended"
        last_line = output.strip().rpartition("\n")[2]
        raise Refusal(f"Traefik does not start with these arguments: {last_line}", HINT)
    if "running" in state:
        return "it runs, but does not serve the routes"
    return str(state.get("waiting", {}).get("reason", "no node has started its pod"))


def _command_of(daemon_set: Object) -> list[str]:
    container = daemon_set["spec"]["template"]["spec"]["containers"][0]
    return [container["image"], *container.get("args", ())]


def _pod_of(daemon_set: Object) -> Object:
    """The trial pod. It lacks the template's labels, so neither the Service nor the DaemonSet selects it."""
    spec = copy.deepcopy(daemon_set["spec"]["template"]["spec"])
    spec["restartPolicy"] = "Never"
    spec["activeDeadlineSeconds"] = 2 * SECONDS_MAX  # in case the command is killed
    spec["containers"][0]["terminationMessagePolicy"] = "FallbackToLogsOnError"
    return own_object("Pod", POD, spec=spec)
