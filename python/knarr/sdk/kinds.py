"""Resolves a word, an object or a class of knarr.types to a resource."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from knarr.client.discovery import ServedResource, discover, find_by_name
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Resource
from knarr.sdk.objects import InputError, Object

ALL: Final = "*"
_POLL_SECONDS: Final = 0.05


class Target(NamedTuple):
    """Identifies one object."""

    resource: Resource
    namespace: str  # "" for a cluster-scoped kind
    name: str

    def __str__(self) -> str:
        kind = self.resource.kind
        return f"{kind} {self.namespace}/{self.name}" if self.namespace else f"{kind} {self.name}"


class Kinds:
    """The kinds of one cluster, loaded at the first use, and again when one is missing."""

    def __init__(self, client: HttpClient, namespace: str) -> None:
        self._client = client
        self._namespace = namespace
        self._served: list[ServedResource] = []
        self._found: dict[str, ServedResource] = {}

    async def find(self, kind: Any) -> ServedResource:
        """Resolve a kind. kind: a word as in kubectl, an object, or a class of knarr.types. Raises InputError."""
        if isinstance(kind, Resource):
            word = f"{kind.api_version}/{kind.kind}"
        elif isinstance(kind, Mapping):
            word = f"{kind.get('apiVersion')}/{kind.get('kind')}"
        elif isinstance(kind, str):
            word = kind
        elif isinstance(kind, type) and issubclass(kind, Object):
            word = kind.__name__
        else:
            raise InputError(f"a kind is a word such as 'pod' or 'deployments.apps', not {kind!r}")
        found = self._found.get(word)
        if found is not None:
            return found
        found = find_by_name(self._served, word)
        if found is None:  # its CRD may be newer than the list
            self._served, _ = await discover(self._client)
            found = find_by_name(self._served, word)
        if found is None:
            raise InputError(f"the server has no kind {word!r}{self._suggestion(word)}")
        self._found[word] = found
        return found

    async def wait_for(self, item: Mapping[str, Any], seconds: float) -> None:
        """Wait until the server has the kind of an object. Raises InputError if the time runs out."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                await self.find(item)
                return
            except InputError:
                if time.monotonic() > deadline:
                    raise
            await self._client.wire.sleep(_POLL_SECONDS)

    def _suggestion(self, word: str) -> str:
        if "/" in word:
            kind = word.rpartition("/")[2]
            elsewhere = [each.resource for each in self._served if each.resource.kind == kind]
            if elsewhere:
                return f"; its {kind} is of apiVersion {elsewhere[0].api_version!r}"
            return did_you_mean(kind, {each.resource.kind for each in self._served})
        names = sorted(name for each in self._served for name in (each.resource.kind.lower(), each.resource.plural))
        return did_you_mean(word.lower(), names) or "; if it is a custom kind, its CustomResourceDefinition is missing"

    async def target(self, what: Any, name: str = "", namespace: str | None = None, default: str = "") -> Target:
        """Resolve an object, a `pod/web-0`, or a kind and a name. A name alone has the kind `default`."""
        if isinstance(what, Target):
            return what
        if isinstance(what, Mapping):
            meta = what.get("metadata") or {}
            name = name or meta.get("name") or ""
            namespace = namespace if namespace is not None else meta.get("namespace")
        elif isinstance(what, str) and not name:
            kind, _, name = what.rpartition("/")
            if not kind and not default:
                raise InputError(f"{what!r} names a kind but no object: write '{what}/NAME'")
            what = kind or default
        found = (await self.find(what)).resource
        if not name:
            raise InputError(f"this {found.kind} has no metadata.name")
        return Target(found, self.namespace(found, namespace), name)

    def namespace(self, resource: Resource, given: str | None) -> str:
        """The namespace of an object: the given one, or the client's default; "" for cluster-scoped kinds."""
        if not resource.namespaced:
            return ""
        if given == ALL:
            raise InputError(f"one {resource.kind} is in one namespace: name that instead of '*'")
        return given or self._namespace

    def search_namespace(self, resource: Resource, given: str | None) -> str:
        """Where to search: like `namespace`, but `*` means all namespaces, which is "" for the server."""
        return "" if given == ALL else self.namespace(resource, given)


def format_selector(given: str | Mapping[str, Any] | None) -> str:
    """Format a selector: a str is used unchanged, and {"app": "web"} becomes `app=web`."""
    if not given:
        return ""
    return given if isinstance(given, str) else ",".join(f"{key}={value}" for key, value in given.items())
