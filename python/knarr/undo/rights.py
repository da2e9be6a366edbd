"""Asks the server what the user may do."""

from typing import Final

from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import SELF_SUBJECT_ACCESS_REVIEWS
from knarr.kits.objects import at

_ATTRIBUTES: Final = ("verb", "group", "resource", "subresource", "namespace", "name")


class Rights:
    """Asks for the user's rights, and caches each answer."""

    def __init__(self, client: HttpClient) -> None:
        self._client = client
        self._allowed: dict[tuple[str, ...], bool] = {}

    async def missing_right(
        self, verb: str, resource: Resource, namespace: str, name: str = "", subresource: str = ""
    ) -> str:
        """A message about the right that the user lacks, or "". Raises ApiError."""
        question = (verb, resource.group, resource.plural, subresource, namespace)
        if await self._is_allowed(*question, "") or (name and await self._is_allowed(*question, name)):
            return ""
        what = f"{resource.group_resource}/{subresource}" if subresource else resource.group_resource
        place = f" in the namespace {namespace}" if namespace else ""
        return f"you may not {verb} {what}{place}"

    async def _is_allowed(self, *question: str) -> bool:
        if question not in self._allowed:
            reviews = SELF_SUBJECT_ACCESS_REVIEWS
            spec = {"resourceAttributes": dict(zip(_ATTRIBUTES, question, strict=True))}
            body = {"apiVersion": reviews.api_version, "kind": reviews.kind, "spec": spec}
            self._allowed[question] = bool(at(await self._client.create(reviews, body), "status", "allowed"))
        return self._allowed[question]
