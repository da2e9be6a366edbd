"""The only way from a plan to the real cluster. It lets reads pass, and turns each write into a dry run."""

import json
import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from knarr.client.http import HttpClient
from knarr.client.wire import Blocking, Wire
from knarr.conventions.image_reports import PATH as IMAGES_PATH
from knarr.planning.errors import PlanError

_PATH: Final = re.compile(
    r"/(?:api|apis/(?P<group>[^/]+))/(?P<version>[^/]+)"
    r"(?:/namespaces/(?P<namespace>[^/]+)(?=/(?!(?:status|finalize)$)))?"
    r"/(?P<plural>[^/]+)(?:/(?P<name>[^/]+)(?:/(?P<subresource>.+))?)?"
)
#: The subresources that honour `dryRun`. Others, such as `proxy` and `exec`, ignore it.
_SUBRESOURCES: Final = ("", "status", "scale", "resize", "eviction")
_DRY_RUN: Final = {"dryRun": ["All"]}


class Target(NamedTuple):
    """What the path of a request names."""

    group: str
    version: str
    namespace: str
    plural: str
    name: str
    subresource: str


def parse_path(path: str) -> Target | None:
    """The target of a path; None if it names no resource, like discovery's paths."""
    match = _PATH.fullmatch(path.partition("?")[0])
    return Target(*map(unquote, match.groups(""))) if match else None


def request_of(method: Callable[..., Any], arguments: tuple[Any, ...]) -> tuple[str, str, Any]:
    """Extract the HTTP method, path and body from a call to a `Wire`. Raises PlanError for streams and sockets."""
    if method.__name__ != "request":
        raise PlanError(f"a plan sends only single requests, not a {method.__name__}")
    verb, path, *body = arguments
    return verb, path, body[0] if body else None


def decoded(body: Any) -> Any:
    """A request's body as a value."""
    return json.loads(body) if isinstance(body, bytes) else body


def as_dry_run(method: str, path: str, body: Any) -> tuple[str, Any]:
    """Turn a write into a dry run, and return the new path and body. Raises PlanError if the write has no dry run."""
    if method == "POST" and path.partition("?")[0] == IMAGES_PATH and "#" not in path:
        return f"{path}{'&' if '?' in path else '?'}looksOnly=true", body
    target = parse_path(path)
    if target is None or target.subresource not in _SUBRESOURCES or "#" in path or "dryRun" in path.partition("?")[2]:
        raise PlanError(f"{method} {path} cannot be planned, because it has no dry run")
    if method == "DELETE":  # If a deletion has a body, Kubernetes ignores its query.
        body = (decoded(body) or {}) | _DRY_RUN
    elif target.subresource == "eviction":
        body = decoded(body)
        body = body | {"deleteOptions": (body.get("deleteOptions") or {}) | _DRY_RUN}
    return f"{path}{'&' if '?' in path else '?'}dryRun=All", body


class ReadOnly:
    """A `Wire` through which nothing can be changed."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        verb, path, body = request_of(method, arguments)
        if verb != "GET":
            path, body = as_dry_run(verb, path, body)
        return await self._wire.do(method, verb, path, body, **options)

    async def sleep(self, seconds: float) -> None:
        await self._wire.sleep(seconds)


def read_only(client: HttpClient, wire: Wire | None = None) -> HttpClient:
    """A blocking, read-only client that shares the connections of `client`. `wire` must be blocking too."""
    guarded = client.blocking()
    guarded.wire = ReadOnly(wire or Blocking())
    return guarded
