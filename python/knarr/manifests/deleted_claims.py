"""Holds back new claims and StatefulSets whose earlier data is still in a node's bin.

If they were created now, they would start with empty volumes.
"""

from collections.abc import Iterable
from typing import Final

from knarr.client.errors import BadRequest, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, STATEFUL_SETS
from knarr.files.own_files import FileError
from knarr.kits.text.wording import command
from knarr.manifests.reader import Manifest
lazy from knarr.undo.bin import Bins

SEARCH_SECONDS: Final = 10.0
REPLICAS_MAX: Final = 1000  # The claims of at most this many pods of a StatefulSet are checked.
_RESOURCES: Final = {(each.api_version, each.kind): each for each in (PERSISTENT_VOLUME_CLAIMS, STATEFUL_SETS)}
_START_EMPTY: Final = "To start empty, create it yourself with `knarr apply`"


async def hold_back(client: HttpClient, manifests: Iterable[Manifest]) -> dict[Manifest, FileError]:
    """The objects that must not be created now. Raises ApiError."""
    new: dict[Manifest, list[str]] = {}
    for each in manifests:
        resource = _RESOURCES.get((each.body["apiVersion"], each.kind))
        if resource and (claims := _claims_of(each)) and not await _exists(client, resource, each.name, each.namespace):
            new[each] = claims
    if not new:
        return {}
    deleted = await Bins(client).deleted_claims(SEARCH_SECONDS)
    errors = {}
    for manifest, claims in new.items():
        for name in claims:
            if f"{manifest.namespace}/{name}" in deleted.times.keys() | deleted.discarded:
                restore = command("knarr volume restore {} -n {} --from bin", name, manifest.namespace)
                problem = f"the data of the claim {name} is in the bin. `{restore}` brings it back"
            elif deleted.unread_nodes:
                problem = f"the bin of node {deleted.unread_nodes[0]} cannot be read, and may have the data of {name}"
            else:
                continue
            if not await _exists(client, PERSISTENT_VOLUME_CLAIMS, name, manifest.namespace):
                errors[manifest] = manifest.error(f"it is not created, because {problem}. {_START_EMPTY}")
                break
    return errors


def _claims_of(manifest: Manifest) -> list[str]:
    """The names of the claims that would get a new volume."""
    try:
        spec = manifest.body.get("spec") or {}
        if manifest.kind == PERSISTENT_VOLUME_CLAIMS.kind:
            return [] if spec.get("volumeName") else [manifest.name]
        first = (spec.get("ordinals") or {}).get("start", 0)
        ordinals = range(first, first + min(spec.get("replicas") or 1, REPLICAS_MAX))
        templates = [each["metadata"]["name"] for each in spec.get("volumeClaimTemplates") or ()]
    except AttributeError, LookupError, TypeError:  # A malformed spec: the server reports it on apply.
        return []
    return [f"{template}-{manifest.name}-{ordinal}" for template in templates for ordinal in ordinals]


async def _exists(client: HttpClient, resource: Resource, name: str, namespace: str) -> bool:
    try:
        await client.get(resource, name, namespace)
    except NotFound, BadRequest:  # An invalid name must fail only its own object, not the others.
        return False
    return True
