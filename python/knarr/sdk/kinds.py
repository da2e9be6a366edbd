"""Resolves a word, an object or a class of knarr.types to a resource."""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from knarr._arguments import warn_caller
from knarr.client.discovery import ServedResource, discover, find_by_name
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Resource
from knarr.kits.polling import Polls
from knarr.sdk.objects import InputError, Object

ALL: Final = "*"
_POLL_SECONDS: Final = 0.05
#: The classes of knarr.types that have a prefix, because another group or version has a kind of the same name.
_PREFIXED_CLASSES: Final = {
    "AutoscalingHorizontalPodAutoscaler": "autoscaling/v1/HorizontalPodAutoscaler",
    "EventsEvent": "events.k8s.io/v1/Event",
}


class Target(NamedTuple):
    """Identifies one object."""

    resource: Resource
    namespace: str  # "" for a cluster-scoped kind
    name: str

    def __str__(self) -> str:
        kind = self.resource.kind
        return f"{kind} {self.namespace}/{self.name}" if self.namespace else f"{kind} {self.name}"


class Kinds:
    """The kinds of one cluster. They are loaded at the first use, and reloaded when a kind is not found."""

    def __init__(self, client: HttpClient, namespace: str) -> None:
        self._client = client
        self.default_namespace = namespace
        self._served: list[ServedResource] = []
        self._found: dict[str, ServedResource] = {}

    async def find(self, kind: Any) -> ServedResource:
        """Resolve a kind. kind: a word as in kubectl, an object, or a class of knarr.types. Raises InputError."""
        if isinstance(kind, Resource):
            word = f"{kind.api_version}/{kind.kind}"
        elif isinstance(kind, Mapping):
            if not kind.get("apiVersion") or not kind.get("kind"):
                raise InputError(f"an object needs apiVersion and kind, but this is {kind!r:.60}")
            word = f"{kind.get('apiVersion')}/{kind.get('kind')}"
        elif isinstance(kind, str):
            word = kind
        elif isinstance(kind, type) and issubclass(kind, Object):
            word = _PREFIXED_CLASSES.get(kind.__name__, kind.__name__)
        else:
            raise InputError(f"a kind is a word such as 'pod' or 'deployments.apps', not {kind!r}")
        found = self._found.get(word)
        if found is not None:
            return found
        found = find_by_name(self._served, word)
        if found is None:  # the kind's CRD may be newer than the list
            # Retry only if the client has reached the server before. Otherwise fail at once, because the server's
            # address or certificate may be wrong.
            self._served, _ = await discover(self._client._patient() if self._served else self._client)
            found = find_by_name(self._served, word)
        if found is None:
            raise InputError(f"the server has no kind {word!r}{self._suggestion(word)}")
        self._found[word] = found
        return found

    async def wait_for(self, item: Mapping[str, Any], seconds: float) -> None:
        """Wait until the server has the kind of an object. Raises InputError if the time runs out."""
        async for _ in Polls(seconds, _POLL_SECONDS, self._client.wire.sleep):
            try:
                await self.find(item)
                return
            except InputError as error:
                failure = error
        raise failure

    def _suggestion(self, word: str) -> str:
        if "/" in word:
            before, _, kind = word.rpartition("/")
            if find_by_name(self._served, before):
                return f"; that is one object: write {before!r} for its kind, and pass a namespace as namespace="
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
            if not isinstance(meta, Mapping):
                raise InputError(f"metadata must be an object, not {meta!r:.40}")
            if name and meta.get("name") not in (None, "", name):
                warn_caller(f"{name!r} replaces the object's name {meta['name']!r}; pass a namespace as namespace=")
            name = name or meta.get("name") or ""
            namespace = namespace or meta.get("namespace")
        elif isinstance(what, str) and not name:
            kind, _, name = what.rpartition("/")
            if not kind and not default:
                raise InputError(f"{what!r} names a kind but no object: write '{what}/NAME'")
            what = kind or default
        found = (await self.find(what)).resource
        if not name:
            lacks = "metadata.name" if isinstance(what, Mapping) else f"name: write '{found.kind.lower()}/NAME'"
            raise InputError(f"this {found.kind} has no {lacks}")
        _check_name(found, name)
        return Target(found, self.namespace(found, namespace), name)

    async def target_of_kind(self, resource: Resource, what: Any, namespace: str | None = None) -> Target:
        """Like `target`, for a method that works on only one kind."""
        found = await self.target(what, "", namespace, resource.plural)
        if found.resource != resource:
            raise InputError(f"{found} is not a {resource.kind}")
        return found

    def namespace(self, resource: Resource, given: str | None) -> str:
        """The namespace of an object: the given one, or the client's default; "" for cluster-scoped kinds."""
        if not resource.namespaced:
            return ""
        if given == ALL:
            raise InputError(f"one {resource.kind} is in one namespace: name that instead of '*'")
        return given or self.default_namespace

    def search_namespace(self, resource: Resource, given: str | None) -> str:
        """Where to search: like `namespace`, but `*` means all namespaces, which is "" for the server."""
        if not resource.namespaced and given not in (None, "", ALL, self.default_namespace):
            # Not an error, because a loop over kinds may pass the same namespace for every kind.
            warn_caller(f"{resource.plural} have no namespace, so {given!r} selects all of them")
        return "" if given == ALL else self.namespace(resource, given)


def _check_name(resource: Resource, name: object) -> None:
    """Reject an invalid name.

    Otherwise the server would return NotFound, which counts as a success with `missing_ok` or in a wait for deletion.
    """
    if not isinstance(name, str) or name in (".", "..") or "/" in name:
        raise InputError(f"{name!r} is not a valid name for a {resource.kind}")
    # Check only these groups, because some other kinds, such as roles, allow nearly any name.
    if resource.group in ("", "apps", "batch") and resource.kind != "Event" and re.search(r"[=*,\s]", name):
        hint = "to select several, use list or delete_collection with labels="
        raise InputError(f"{name!r} is not a valid name for a {resource.kind}; {hint}")
