"""Finds the volumes that would start empty although they had data before a deletion."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from knarr.client.http import HttpClient
from knarr.kits.text.wording import format_names
from knarr.releasing.server_checks import NotRead, ask_server
from knarr.volumes.conventions.checks import DELETED_PATH, DeletedVolume

_WITH_NAMESPACE: Final = "it would start empty, because its namespace was deleted"


class Deleted(NamedTuple):
    """The deleted volumes of one namespace, by claim name.

    unread: a clause about each check that could not be made.
    """

    volumes: Mapping[str, DeletedVolume]
    unread: Sequence[str] = ()

    @property
    def in_bin(self) -> set[str]:
        return {name for name, each in self.volumes.items() if each.is_in_bin}


def find(client: HttpClient, namespace: str, new_claims: Sequence[str]) -> Deleted:
    """The namespace's deleted volumes; none if `new_claims` is empty. The client must be a blocking one.

    Raises ApiError.
    """
    query = {"namespace": namespace, "claims": ",".join(new_claims)}
    question = f"whether the bin has earlier data of {format_names(new_claims)}"
    try:
        answer = ask_server(client, DELETED_PATH, query) if new_claims else None
    except NotRead as error:
        return Deleted({}, [f"{question}: {error}"])
    if answer is None:
        return Deleted({})
    volumes = {name: DeletedVolume(**fields) for name, fields in answer["claims"].items()}
    return Deleted(volumes, [f"{question}: node {each} does not list its bin" for each in answer["unreadNodes"]])


def undo_hint(namespace: str) -> str:
    """A plain `knarr undo` would not do, because the refused `up` is the last command."""
    return f"To get its data back, run `knarr undo ID` with the deletion's id in `knarr history namespace/{namespace}`"


def objections(
    deleted: Deleted, namespace: str, new_claims: Sequence[str], used: Collection[str], *, has_namespace: bool
) -> dict[str, str]:
    """Why each of the new claims should not start empty. used: the claims of all services.

    There is no objection after `down --volumes`, which keeps the namespace: the user wants an empty volume then.
    """
    unused = sorted(deleted.in_bin.difference(used))
    abandoned = [each for each in unused if not has_namespace or deleted.volumes[each].deleted_with == "cluster"]
    texts = {}
    for name in new_claims:
        volume = deleted.volumes.get(name)
        if volume is None or volume.deleted_with == "claim":
            if abandoned:
                texts[name] = (
                    f"it would start empty, and no service uses the volume {abandoned[0]}, which is in the bin"
                )
        elif not volume.is_in_bin:
            restore = f"knarr volume restore {namespace}/{name}"
            texts[name] = f"{_WITH_NAMESPACE}, and the bin does not have its data. `{restore}` looks for a backup"
        elif volume.deleted_with == "namespace" and not has_namespace:
            texts[name] = f"{_WITH_NAMESPACE}. {undo_hint(namespace)}"
        else:
            restore = f"knarr volume restore {namespace}/{name} --from bin"
            texts[name] = f"it would start empty, although the bin has its data. `{restore}` brings that back"
    return texts


def warnings(deleted: Deleted, namespace: str, new_claims: Sequence[str]) -> list[str]:
    """A warning about each new claim that had data."""
    texts = []
    for name in (each for each in new_claims if each in deleted.volumes):
        if deleted.volumes[name].is_in_bin:
            command = f"knarr volume restore {namespace}/{name} --from bin --stop-pods"
            texts.append(
                f"the volume {name} starts empty, but its earlier data is in the bin. To get it back, run `{command}`"
            )
        else:
            texts.append(f"the volume {name} starts empty. Its earlier data was deleted, and is not in the bin")
    return texts
