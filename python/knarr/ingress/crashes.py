"""Detects that Traefik crashes with its current options, so that waiting for it is pointless."""

from contextlib import suppress
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Client, Object
from knarr.client.resources import DAEMON_SETS, PODS
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.ingress.settings import NAME, NAMESPACE
from knarr.kits.text.wording import one_line

_RESTARTS_MIN: Final = 3  # One or two crashes may be bad luck.


def find_crash(config: Config) -> Refusal | None:
    """The error to raise if Traefik keeps crashing. None if it does not, or if that is unknown."""
    try:
        return send_to_master(config, read_crash, seconds=SECONDS_MAX)
    except ApiError, Refusal:
        return None


async def read_crash(client: Client) -> Refusal | None:
    daemon_set = await client.get(DAEMON_SETS, NAME, NAMESPACE)
    if daemon_set.get("status", {}).get("observedGeneration") != daemon_set["metadata"]["generation"]:
        return None
    generation = daemon_set["metadata"].get("annotations", {}).get("deprecated.daemonset.template.generation")
    params = {"labelSelector": f"pod-template-generation={generation}", "limit": "100"}
    pod = next(filter(_keeps_crashing, (await client.list(PODS, NAMESPACE, params=params))["items"]), None)
    if pod is None:
        return None
    message = f"Traefik keeps crashing on node {pod['spec']['nodeName']}"
    with suppress(ApiError):
        path = PODS.path(NAMESPACE, pod["metadata"]["name"], "log")
        if line := (await client.request("GET", path, params={"tailLines": "1"}, accept="*/*")).strip():
            message += f": {one_line(line.decode(errors='replace'))}"
    return Refusal(message, f"it stays enabled; see `knarr why -n {NAMESPACE} daemonset/{NAME}`")


def _keeps_crashing(pod: Object) -> bool:
    statuses = pod.get("status", {}).get("containerStatuses") or ()
    return any(each["restartCount"] >= _RESTARTS_MIN and "running" not in each["state"] for each in statuses)
