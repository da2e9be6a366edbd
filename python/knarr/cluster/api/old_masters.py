"""Keeps this host from joining, or starting beside, a master whose version is too old."""

from knarr.client.errors import ApiError
from knarr.client.kubeconfig import Connection
from knarr.cluster.api.admin_client import SECONDS_MAX, send
from knarr.cluster.refusal import Refusal
from knarr.conventions.old_hosts import OLDEST_VERSION, UPGRADE_HINT, is_old_server


def refuse_old_master(url: str, authority: bytes) -> None:
    """Raises Refusal if the master says that it is too old. A master that does not respond must not prevent a start."""
    try:
        version = send(Connection((url,), ca=authority), lambda http: http.call("GET", "/version"), SECONDS_MAX)
    except ApiError:
        return
    if is_old_server(version.get("gitVersion", "")):
        raise Refusal(f"the master at {url} runs a knarr older than {OLDEST_VERSION}", UPGRADE_HINT)
