"""Validates resources and names.

The dashboard builds every request path from a discovered resource and validated names. So no input can lead to a
subresource such as `exec` or `proxy`.
"""

import asyncio
import time
from typing import Final

from knarr.client.discovery import ServedResource, discover
from knarr.client.errors import InputError, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource

_FRESH_SECONDS: Final = 5.0


def validate_path_segment(what: str, text: str) -> str:
    """Validate a name as a path segment, by Kubernetes' rule. Escaping is not enough: a server decodes `%2F` before it
    splits the path. Raises InputError."""
    if text in ("", ".", "..") or "/" in text or "%" in text:
        raise InputError(f"{text!r} is not a valid {what}")
    return text


class Kinds:
    """The preferred version of each resource that can be listed, by names such as `pods` and `deployments.apps`."""

    def __init__(self, http: HttpClient) -> None:
        self._http = http
        self._kinds: dict[str, ServedResource] = {}
        self._discovered_at = float("-inf")
        self._lock = asyncio.Lock()

    async def all(self) -> list[ServedResource]:
        async with self._lock:
            if time.monotonic() - self._discovered_at > _FRESH_SECONDS:
                served, _ = await discover(self._http)
                listable = (each for each in served if each.preferred and "list" in each.verbs)
                self._kinds = {each.resource.group_resource: each for each in listable}
                self._discovered_at = time.monotonic()
        return list(self._kinds.values())

    async def find(self, name: str) -> ServedResource:
        if name not in self._kinds:
            await self.all()
        if name not in self._kinds:
            raise NotFound(404, "NotFound", f"the server has no resource {name!r}")
        return self._kinds[name]

    async def of_reference(self, reference: Object) -> Resource | None:
        group_kind = reference["apiVersion"].rpartition("/")[0], reference["kind"]
        resources = (each.resource for each in self._kinds.values() or await self.all())
        return next((each for each in resources if (each.group, each.kind) == group_kind), None)
