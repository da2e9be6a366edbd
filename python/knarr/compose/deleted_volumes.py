"""Finds the volumes that would start empty although their data is in a bin, where a node keeps deleted volumes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import NAMESPACES
from knarr.client.wire import finish
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names
from knarr.undo.bin import Bins

SEARCH_SECONDS: Final = 10.0
NAMESPACE_DELETED: Final = "it would start empty, because its namespace was deleted. `knarr undo` brings its data back"


class Binned(NamedTuple):
    """The names of one namespace's claims whose data is in a bin.

    discarded: the claims whose volume went into the bin although the claim was not deleted, as by `knarr down --purge`.
    inherited: the claims in `deleted` that belonged to an earlier namespace of the same name.
    """

    deleted: frozenset[str] = frozenset()
    discarded: frozenset[str] = frozenset()
    inherited: frozenset[str] = frozenset()

    @property
    def names(self) -> frozenset[str]:
        return self.deleted | self.discarded


def find(client: HttpClient, namespace: str, new_claims: Sequence[str], warn: Callable[[str], object]) -> Binned:
    """The namespace's claims that have data in a bin; none if `new_claims` is empty. The client must be a blocking one.

    An unreadable bin causes only a warning. If it caused a refusal, a tenant could never create a volume.
    Raises ApiError.
    """
    if not new_claims:
        return Binned()
    found, obstacle = _read_bins(client, namespace)
    unchecked = [name for name in new_claims if name not in found.names]
    if obstacle and unchecked:
        volumes = f"volume {unchecked[0]}" if len(unchecked) == 1 else f"volumes {', '.join(unchecked)}"
        warn(
            f"cannot check whether the bin has earlier data of the {volumes}, because {obstacle}."
            " If data was deleted by mistake, an administrator can bring it back with `knarr volume restore`"
        )
    return found


def _read_bins(client: HttpClient, namespace: str) -> tuple[Binned, str]:
    """The namespace's claims in the bins, and why that list may be incomplete ("" if it is complete)."""

    def own(full_names: Collection[str]) -> frozenset[str]:
        return frozenset(each.partition("/")[2] for each in full_names if each.startswith(f"{namespace}/"))

    try:
        deleted, discarded, unread_nodes = finish(Bins(client).deleted_claims(SEARCH_SECONDS))
    except Forbidden:
        return Binned(), "you may not ask the nodes"
    except ApiError as error:
        return Binned(), f"the nodes cannot be listed: {error.message}"
    created = _creation_time(client, namespace) if own(deleted) else 0.0
    inherited = [name for name, binned_at in deleted.items() if binned_at < created]
    found = Binned(own(deleted), own(discarded) - own(deleted), own(inherited))
    return found, f"the bin of {format_names(unread_nodes)} cannot be read" if unread_nodes else ""


def _creation_time(client: HttpClient, namespace: str) -> float:
    """When the namespace was created; 0 if it does not exist, or the user may not read it. Raises ApiError."""
    try:
        return seconds_or_zero(finish(client.get(NAMESPACES, namespace))["metadata"]["creationTimestamp"])
    except Forbidden, NotFound:
        return 0.0


def objections(
    binned: Binned, namespace: str, new_claims: Sequence[str], used: Collection[str], *, has_namespace: bool
) -> dict[str, str]:
    """Why each of the new claims should not start empty. used: the claims of all services.

    There is no objection after `down --volumes`, which keeps the namespace: the user wants an empty volume then.
    """
    unmeant = binned.discarded if has_namespace else binned.names
    abandoned = sorted(unmeant.difference(used))
    texts = {}
    for name in new_claims:
        if name in binned.discarded | binned.inherited:
            restore = f"knarr volume restore {namespace}/{name} --from bin"
            texts[name] = f"it would start empty, although the bin has its data. `{restore}` brings that back"
        elif name in unmeant:
            texts[name] = NAMESPACE_DELETED
        elif abandoned:
            texts[name] = f"it would start empty, and no service uses the volume {abandoned[0]}, which is in the bin"
    return texts


def warning_for(namespace: str, name: str) -> str:
    command = f"knarr volume restore {namespace}/{name} --from bin --stop-pods"
    return f"the volume {name} starts empty, but its earlier data is in the bin. To get it back, run `{command}`"
