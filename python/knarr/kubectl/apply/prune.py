"""Finds the objects that were applied earlier, but are no longer in the files, for `--prune`.

Source: kubectl `pkg/util/prune/prune.go`.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from knarr.client.discovery import ServedResource, find_by_name
from knarr.client.errors import ApiError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag
from knarr.kubectl.resource.builder import Item, fetch_items
from knarr.kubectl.resource.mutation import last_applied
from knarr.kubectl.session import Place, Session

PRUNE: Final = (
    Flag("prune", "Delete what was applied earlier, but is not in the files any more.", False),
    Flag("prune-allowlist", "Prune only this kind: group/version/kind; may be repeated.", ()),
)

_KINDS: Final = (
    *("core/v1/ConfigMap", "core/v1/Endpoints", "core/v1/PersistentVolumeClaim", "core/v1/Pod"),
    *("core/v1/ReplicationController", "core/v1/Secret", "core/v1/Service", "batch/v1/Job", "batch/v1/CronJob"),
    *("networking.k8s.io/v1/Ingress", "apps/v1/DaemonSet", "apps/v1/Deployment", "apps/v1/ReplicaSet"),
    *("apps/v1/StatefulSet", "core/v1/Namespace", "core/v1/PersistentVolume"),
)


def prunable_kinds(session: Session, words: Sequence[str]) -> list[ServedResource]:
    """The kinds that may be pruned; kubectl's defaults if `words` is empty. Raises CommandError."""
    found = []
    for word in words or _KINDS:
        if word.count("/") != 2:
            raise CommandError(f"invalid GroupVersionKind format: {word}, please follow <group/version/kind>")
        version, _, kind = word.removeprefix("core/").removeprefix("/").rpartition("/")
        served = find_by_name(session.served, f"{version}/{kind}")
        if served is None:
            raise CommandError(f'no matches for kind "{kind}" in version "{version}"')
        found.append(served)
    return found


def find_stale(
    session: Session, kinds: Sequence[ServedResource], namespaces: Iterable[str], uids: set[str]
) -> Iterator[Item]:
    """Find the objects that were applied earlier, but are no longer in the files. Raises CommandError.

    uids: the uids of the objects in the files.
    """
    places = [Place(kind, namespace) for namespace in namespaces for kind in kinds if kind.resource.namespaced]
    places += [Place(kind) for kind in kinds if not kind.resource.namespaced]
    for place in places:
        try:
            found = fetch_items(session, place, session.flags)
        except ApiError as error:
            resource = place.served.resource
            scope = "namespaced" if resource.namespaced else "nonNamespaced"
            kind = f"{resource.group}/{resource.version}, Kind={resource.kind}"
            raise CommandError(f"error pruning {scope} object {kind}: {error.message}") from None
        yield from (item for item in found if last_applied(item.object) and item.object["metadata"]["uid"] not in uids)
