"""Finds the volumes that would start empty although a bin has their data."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from knarr.client.errors import ApiError, Forbidden
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.kits.text.wording import format_names
from knarr.undo.bin import Bins

SEARCH_SECONDS: Final = 10.0
NAMESPACE_DELETED: Final = "it would start empty, because its namespace was deleted. `knarr undo` brings its data back"
"""The warning after a namespace was deleted.

There is none after `down --volumes`, which keeps the namespace, because then the user wants an empty volume.
"""


def find(client: HttpClient, namespace: str, new_claims: Sequence[str], warn: Callable[[str], object]) -> list[str]:
    """The new claims that have a deleted volume in a node's bin. The client must be a blocking one.

    A bin that cannot be read gets a warning and no refusal, which would stop a tenant's every new volume.
    """
    if not new_claims:
        return []
    deleted, obstacle = _read_bins(client)
    found = [name for name in new_claims if f"{namespace}/{name}" in deleted]
    unchecked = [name for name in new_claims if name not in found]
    if obstacle and unchecked:
        volumes = f"volume {unchecked[0]}" if len(unchecked) == 1 else f"volumes {', '.join(unchecked)}"
        warn(
            f"cannot check whether the bin has earlier data of the {volumes}, because {obstacle}."
            " If data was deleted by mistake, an administrator can bring it back with `knarr volume restore`"
        )
    return found


def _read_bins(client: HttpClient) -> tuple[set[str], str]:
    """The full names of the deleted claims, and why there may be more, or ""."""
    try:
        names, unread_nodes = finish(Bins(client).deleted_claims(SEARCH_SECONDS))
    except Forbidden:
        return set(), "you may not ask the nodes"
    except ApiError as error:
        return set(), f"the nodes cannot be listed: {error.message}"
    return names, f"the bin of {format_names(unread_nodes)} cannot be read" if unread_nodes else ""


def warning_for(namespace: str, name: str) -> str:
    command = f"knarr volume restore {namespace}/{name} --from bin --stop-pods"
    return f"the volume {name} starts empty, but its earlier data is in the bin. To get it back, run `{command}`"
