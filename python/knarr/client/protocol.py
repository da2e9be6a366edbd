"""The protocol `Client`: verbs on resources, the interface through which everything outside the server uses the API.

Objects are plain dicts, as in JSON. Nothing here does I/O. Methods raise `knarr.client.errors.ApiError` and its
subclasses.
"""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Literal, NamedTuple, Protocol
from urllib.parse import quote

from knarr.kits.objects import Object as Object

PatchBody = dict[str, Any] | list[Any]
PatchType = Literal["json", "merge", "strategic"]
Params = Mapping[str, str]


@lru_cache(maxsize=4096)  # cached, because a program uses the same few namespaces and names again and again
def _cached_quote(name: str) -> str:
    return quote(name, safe="")


def _quoted(name: str) -> str:
    """Quote a name for a path. Long names are not cached, because a name in a reference can be a megabyte long."""
    return _cached_quote(name) if len(name) <= 253 else quote(name, safe="")


@dataclass(frozen=True, slots=True)
class Resource:
    """A kind and its place in the API: `Resource("apps", "v1", "deployments", "Deployment")`. The core group is ""."""

    group: str
    version: str
    plural: str
    kind: str
    namespaced: bool = True

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def group_resource(self) -> str:
        """`deployments.apps`, `pods`."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        """The URL path. namespace "" means all namespaces (or a cluster-scoped kind)."""
        root = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
        if namespace and self.namespaced:
            root += f"/namespaces/{_quoted(namespace)}"
        root += f"/{self.plural}"
        if name:
            root += f"/{_quoted(name)}"
        return f"{root}/{subresource}" if subresource else root


class WatchEvent(NamedTuple):
    """One change. type: ADDED, MODIFIED, DELETED or BOOKMARK (an ERROR is raised as an exception)."""

    type: str
    object: Object


class Preconditions(NamedTuple):
    """Preconditions of a delete. Empty ones are not checked."""

    uid: str = ""
    resource_version: str = ""


class Client(Protocol):
    """The verbs of the API. namespace is "" for cluster-scoped kinds, and for lists and watches over all namespaces."""

    async def get(self, resource: Resource, name: str, namespace: str = "", *, subresource: str = "") -> Object: ...

    async def list(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
        params: Params | None = None,
    ) -> Object:
        """The complete list object, with `items` and the `metadata.resourceVersion` to watch from. One request;
        `params` may contain limit etc."""

    def watch(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        resource_version: str = "",
        label_selector: str = "",
        field_selector: str = "",
        timeout_seconds: float | None = None,
        bookmarks: bool = True,
        params: Params | None = None,
    ) -> AsyncIterator[WatchEvent]:
        """Events until the server ends the watch (timeout_seconds: the requested duration). Raises Expired if the
        revision is too old."""

    async def create(
        self, resource: Resource, body: Object, namespace: str = "", *, name: str = "", subresource: str = ""
    ) -> Object:
        """POST. With name and subresource: `pods/NAME/binding`, `serviceaccounts/NAME/token`."""

    async def update(
        self, resource: Resource, name: str, body: Object, namespace: str = "", *, subresource: str = ""
    ) -> Object:
        """PUT. A resourceVersion or uid in the body is a precondition."""

    async def patch(
        self,
        resource: Resource,
        name: str,
        patch: PatchBody,
        namespace: str = "",
        *,
        type: PatchType = "merge",
        subresource: str = "",
    ) -> Object: ...

    async def apply(
        self,
        resource: Resource,
        name: str,
        body: Object,
        namespace: str = "",
        *,
        field_manager: str,
        force: bool = False,
        subresource: str = "",
    ) -> Object:
        """Server-side apply."""

    async def delete(
        self,
        resource: Resource,
        name: str,
        namespace: str = "",
        *,
        grace_period: int | None = None,
        propagation: str = "",
        preconditions: Preconditions | None = None,
    ) -> Object:
        """Returns the object that is being deleted, or a Status."""

    async def request(
        self,
        method: str,
        path: str,
        *,
        params: Params | None = None,
        body: bytes | None = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        timeout_seconds: float | None = None,
    ) -> bytes:
        """A request to any path, with bytes in both directions."""

    def stream(
        self, path: str, *, params: Params | None = None, accept: str = "application/json"
    ) -> AsyncIterator[bytes]:
        """A GET whose body is read as it arrives (watches, logs), in chunks of any size."""

    async def close(self) -> None: ...
