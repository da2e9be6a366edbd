"""Finds out which kinds a server has, from aggregated discovery, and resolves the names that people use for them."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from knarr.client.protocol import Client, Resource

_ACCEPT: Final = ",".join(
    f"application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList" for version in ("v2", "v2beta1")
)


@dataclass(frozen=True, slots=True)
class ServedResource:
    """A resource that a server offers."""

    resource: Resource
    verbs: tuple[str, ...]  # in the server's order
    names: frozenset[str]  # the plural, singular, kind and short names, in lower case
    subresources: frozenset[str]
    preferred: bool
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()  # such as `all`
    singular: str = ""


def stale_message(group_version: str) -> str:
    return f"{group_version}: stale group discovery"


async def discover(client: Client) -> tuple[list[ServedResource], list[str]]:
    """Every resource of every version, in the server's order, and the group versions whose discovery is stale."""
    found: list[ServedResource] = []
    stale: list[str] = []
    for path in ("/api", "/apis"):
        document: dict[str, Any] = json.loads(await client.request("GET", path, accept=_ACCEPT))
        for group in document.get("items") or []:
            name = (group.get("metadata") or {}).get("name", "")
            seen: set[str] = set()
            for version in group.get("versions") or []:
                if version.get("freshness") == "Stale":
                    stale.append(f"{name}/{version['version']}")
                for entry in version.get("resources") or []:
                    found.append(_parse_resource(name, version["version"], entry, entry["resource"] not in seen))
                    seen.add(entry["resource"])
    return found, stale


def _parse_resource(group: str, version: str, entry: dict[str, Any], preferred: bool) -> ServedResource:
    kind = (entry.get("responseKind") or {}).get("kind", "")
    plural = entry["resource"]
    names = {plural, kind.lower(), entry.get("singularResource") or "", *(entry.get("shortNames") or [])}
    return ServedResource(
        resource=Resource(group, version, plural, kind, entry.get("scope") == "Namespaced"),
        verbs=tuple(entry.get("verbs") or ()),
        names=frozenset(names - {""}),
        subresources=frozenset(each["subresource"] for each in entry.get("subresources") or []),
        preferred=preferred,
        short_names=tuple(entry.get("shortNames") or ()),
        categories=tuple(entry.get("categories") or ()),
        singular=entry.get("singularResource") or "",
    )


def find_by_name(served: Iterable[ServedResource], word: str) -> ServedResource | None:
    """Find the resource for `word`: `pod`, `po`, `Deployment`, `deployments.apps`, `deployments.v1.apps`,
    `apps/v1/Deployment`. If there are several, the server's preferred one is used, as by kubectl."""
    if "/" in word:
        api_version, _, kind = word.rpartition("/")
        in_version = (each for each in served if each.resource.api_version == api_version)
        return next((each for each in in_version if each.resource.kind == kind or kind.lower() in each.names), None)
    name, _, group = word.lower().partition(".")
    candidates = [each for each in served if name in each.names]
    if not group:
        return next((each for each in candidates if each.preferred), None)
    for each in candidates:
        if each.preferred and each.resource.group == group:
            return each
        if f"{each.resource.version}.{each.resource.group}".rstrip(".") == group:
            return each
    return None
