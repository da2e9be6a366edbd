"""Finds the volumes that would start empty although a bin has their data."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.undo.bin import Bins

SEARCH_SECONDS: Final = 10.0
NAMESPACE_DELETED: Final = "it would start empty, because its namespace was deleted. `knarr undo` brings its data back"
"""The warning after a namespace was deleted.

There is none after `down --volumes`, which keeps the namespace, because then the user wants an empty volume.
"""


def find(client: HttpClient, namespace: str, new_claims: Sequence[str]) -> list[str]:
    """The new claims that have a deleted volume in a node's bin. The client must be a blocking one."""
    try:
        deleted = finish(Bins(client).deleted_claims(SEARCH_SECONDS)).names if new_claims else set()
    except ApiError:  # A tenant may not ask the nodes.
        return []
    return [name for name in new_claims if f"{namespace}/{name}" in deleted]


def warning_for(namespace: str, name: str) -> str:
    command = f"knarr volume restore {namespace}/{name} --from bin --stop-pods"
    return f"the volume {name} starts empty, but its earlier data is in the bin. To get it back, run `{command}`"
