"""Applies objects with server-side apply, each after the objects that it depends on."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

from knarr.client.discovery import discover
from knarr.client.errors import ApiError
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.protocol import Resource
from knarr.files.own_files import FileError
from knarr.kits.polling import Polls
from knarr.manifests.reader import Manifest

CRD: Final = "CustomResourceDefinition"
SERVED_SECONDS_MAX: Final = 10.0  # How long to wait until the kinds of new CRDs are served.
FILES_AT_ONCE: Final = 8
_DEFINITIONS, _ORDINARY, _WEBHOOKS = range(3)
_PHASES: Final = {
    CRD: _DEFINITIONS,
    "Namespace": _DEFINITIONS,
    # Webhooks come last, because a webhook could reject the objects that run its own server.
    "MutatingWebhookConfiguration": _WEBHOOKS,
    "ValidatingWebhookConfiguration": _WEBHOOKS,
}

Resources = dict[tuple[str, str], Resource]


async def apply_files(
    client: HttpClient, files: Sequence[Sequence[Manifest]], manager: str
) -> dict[Manifest, FileError]:
    """Apply the objects of these files, and return those that failed. Raises ApiError if discovery fails."""
    errors: dict[Manifest, FileError] = {}
    resources, slots = await served_resources(client), asyncio.Semaphore(FILES_AT_ONCE)

    async def apply_phase(file: Iterable[Manifest], phase: int) -> None:
        async with slots:
            for each in file:
                if _PHASES.get(each.kind, _ORDINARY) == phase and (
                    error := await _apply(client, resources, each, manager)
                ):
                    errors[each] = error

    await asyncio.gather(*(apply_phase(file, _DEFINITIONS) for file in files))
    waiting = [each for file in files for each in file if each.kind == CRD and each not in errors]
    async for _ in Polls(SERVED_SECONDS_MAX, 0.2):
        if not all(_is_served(each, resources) for each in waiting):
            resources = await served_resources(client)
        if not (waiting := [each for each in waiting if not _is_served(each, resources)]):
            break
    errors.update({each: each.error("it is not served; see its conditions", "spec.names") for each in waiting})
    for phase in (_ORDINARY, _WEBHOOKS):
        await asyncio.gather(*(apply_phase(file, phase) for file in files))
    return errors


async def served_resources(client: HttpClient) -> Resources:
    """The server's resources by apiVersion and kind."""
    served, _ = await discover(client)
    return {(each.resource.api_version, each.resource.kind): each.resource for each in served}


def _is_served(definition: Manifest, resources: Resources) -> bool:
    served = {each.version for each in resources.values() if each.group_resource == definition.name}
    versions = (definition.body.get("spec") or {}).get("versions") or ()
    return all(each["name"] in served for each in versions if each.get("served"))


async def _apply(client: HttpClient, resources: Resources, manifest: Manifest, manager: str) -> FileError | None:
    version = manifest.body["apiVersion"]
    resource = resources.get((version, manifest.kind))
    if resource is None:
        if others := [each for each, kind in resources if kind == manifest.kind]:
            return manifest.error(f"its apiVersion must be {' or '.join(others)}, not {version}", "apiVersion")
        return manifest.error(f"{version} has no such kind; if it is a custom one, its CRD is missing", "kind")
    path = resource.path(manifest.namespace, manifest.name)
    query = {"fieldManager": manager, "force": "true", "fieldValidation": "Strict"}
    try:
        stored = await client.call("PATCH", path, query, manifest.body, PATCH_TYPES["apply"])
    except ApiError as error:
        return manifest.rejection(error)
    except (ValueError, TypeError, RecursionError) as error:
        return manifest.error(f"it cannot be sent: {error}")
    return manifest.error("it is being deleted") if stored.get("metadata", {}).get("deletionTimestamp") else None
