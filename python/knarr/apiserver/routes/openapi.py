"""`/openapi/v2` and `/openapi/v3`: the documents of knarr.apiserver.openapi. They are built at the first request
after the kinds or the aggregated APIs have changed.

In the v3 index, the URL of each group version contains the hash of its contents, so the response can be cached
forever. Without a hash, the response must not be cached. With an old hash, the client is redirected to the current
one.
"""

from __future__ import annotations

import functools
import threading
import time
from typing import TYPE_CHECKING

from knarr.apiserver import discovery
from knarr.apiserver.context import RouteContext
from knarr.apiserver.crds.definitions import schema_of
from knarr.apiserver.http import Request, Response, Route
from knarr.apiserver.openapi import documents as openapi
from knarr.apiserver.openapi import gnostic
from knarr.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import Callable

    Handler = Callable[[RouteContext, Request], Response]

# One year: content that is identified by its hash never changes.
IMMUTABLE_SECONDS = 365 * 24 * 3600

_cache: dict[int, tuple[object, openapi.Documents]] = {}
# Building the documents takes much memory, so concurrent requests wait.
_build_lock = threading.Lock()


def documents(server: RouteContext) -> openapi.Documents:
    known = _cache.get(id(server))
    remote = server.aggregator.snapshot.openapi
    state = server.generation, remote
    if known is None or known[0] != state:
        before = None if known is None else known[1]
        kinds = [kind for kind in server.kinds if (kind["group"], kind["version"]) not in remote]
        schemas = functools.partial(schema_of, server.local)
        known = state, openapi.Documents(kinds, schema_of=schemas, before=before, remote=remote)
        _cache[id(server)] = known
    return known[1]


def _respond_with_etag(request: Request, body: bytes, content_type: str, headers: dict[str, str]) -> Response:
    headers = {"etag": discovery.etag(body), "vary": "Accept", **headers}
    if request.headers.get("if-none-match") == headers["etag"]:
        return Response(304, b"", content_type, headers)
    return Response(200, body, content_type, headers)


def _with_build_lock(handler: Handler) -> Handler:
    def handle(server: RouteContext, request: Request) -> Response:
        with _build_lock:
            return handler(server, request)

    return handle


def get_v2(server: RouteContext, request: Request) -> Response:
    for accepted in request.headers.get("accept", "").split(","):
        media = accepted.split(";")[0].strip()
        if media == gnostic.MEDIA_TYPE:
            body = documents(server).v2_protobuf
            return _respond_with_etag(request, body, gnostic.CONTENT_TYPE, {"cache-control": "no-cache, private"})
        if media in ("application/json", "application/*", "*/*", ""):
            break
    return _respond_with_etag(request, documents(server).v2, "application/json", {"cache-control": "no-cache, private"})


def get_v3_index(server: RouteContext, request: Request) -> Response:
    return _respond_with_etag(
        request, documents(server).index, "application/json", {"cache-control": "no-cache, private"}
    )


def _group_version_response(server: RouteContext, request: Request, path: str) -> Response:
    made = documents(server)
    body = made.v3(path)
    if body is None:
        raise StatusError("404 page not found", code=404, reason="NotFound")
    given, own = request.query.get("hash", ""), made.hash(path)
    if given and given != own:
        headers = {"location": f"/openapi/v3/{path}?hash={own}", "cache-control": "no-cache, private"}
        return Response(301, b"", headers=headers)
    if given:
        until = time.strftime("%a, %d %b %Y %H:%M:%S GMT", time.gmtime(time.time() + IMMUTABLE_SECONDS))
        return _respond_with_etag(
            request, body, "application/json", {"cache-control": "public, immutable", "expires": until}
        )
    return _respond_with_etag(request, body, "application/json", {"cache-control": "no-cache, private"})


def get_core_version(server: RouteContext, request: Request) -> Response:
    return _group_version_response(server, request, f"api/{request.params['version']}")


def get_group_version(server: RouteContext, request: Request) -> Response:
    return _group_version_response(server, request, f"apis/{request.params['group']}/{request.params['version']}")


ROUTES = [
    Route("GET", "/openapi/v2", _with_build_lock(get_v2)),
    Route("GET", "/openapi/v3", _with_build_lock(get_v3_index)),
    Route("GET", "/openapi/v3/api/{version}", _with_build_lock(get_core_version)),
    Route("GET", "/openapi/v3/apis/{group}/{version}", _with_build_lock(get_group_version)),
]
