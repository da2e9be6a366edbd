"""Warns if `up` creates an empty volume although a bin has its data, as after a namespace was deleted by mistake."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.undo.bin import Bins

SEARCH_SECONDS: Final = 10.0


def warnings_for(client: HttpClient, namespace: str, new_claims: Sequence[str]) -> Iterator[str]:
    """The client must be a blocking one."""
    try:
        deleted = finish(Bins(client).deleted_claims(SEARCH_SECONDS)) if new_claims else set()
    except ApiError:  # A tenant may not ask the nodes.
        return
    for name in new_claims:
        if f"{namespace}/{name}" in deleted:
            command = f"knarr volume restore {namespace}/{name} --from bin --stop-pods"
            yield f"the volume {name} starts empty, but its earlier data is in the bin. To get it back, run `{command}`"
