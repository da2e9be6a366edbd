"""`/openapi/v2` and `/openapi/v3`: the documents of knarr.apiserver.openapi. They are built at the first request
after the kinds or the aggregated APIs have changed.

In the v3 index, the URL of each group version contains the hash of its contents, so the response can be cached
forever. Without a hash, the response must not be cached. With an old hash, the client is redirected to the current
one.
"""

import functools
import threading
import time
from collections.abc import Callable

from knarr.apiserver import discovery
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.crds.definitions import schema_of
from knarr.apiserver.http import JSON, Request, Response
from knarr.apiserver.openapi import documents as openapi
from knarr.apiserver.openapi import gnostic
from knarr.apiserver.routes.metrics import GROUP as METRICS_GROUP
from knarr.errors import StatusError

Handler = Callable[[RouteContext, Request], Response]

# One year: content that is identified by its hash never changes.
IMMUTABLE_SECONDS = 365 * 24 * 3600

_cache: dict[int, tuple[object, openapi.Documents]] = {}
# Building the documents takes much memory, so concurrent requests wait.
_build_lock = threading.Lock()


def _current_documents(context: RouteContext) -> openapi.Documents:
    known = _cache.get(id(context))
    remote = context.aggregator.snapshot.openapi
    state = context.registry.generation, remote, context.is_disabled("metrics")
    if known is None or known[0] != state:
        before = None if known is None else known[1]
        kinds = [kind for kind in context.registry.kinds if (kind["group"], kind["version"]) not in remote]
        if context.is_disabled("metrics"):
            kinds = [kind for kind in kinds if kind["group"] != METRICS_GROUP]
        schemas = functools.partial(schema_of, context.local)
        known = state, openapi.Documents(kinds, schema_of=schemas, before=before, remote=remote)
        _cache[id(context)] = known
    return known[1]


def _respond_with_etag(request: Request, body: bytes, content_type: str = JSON, expires: str = "") -> Response:
    headers = {"etag": discovery.etag(body), "vary": "Accept", "cache-control": "no-cache, private"}
    if expires:
        headers |= {"cache-control": "public, immutable", "expires": expires}
    if request.headers.get("if-none-match") == headers["etag"]:
        return Response(304, b"", content_type, headers)
    return Response(200, body, content_type, headers)


def _with_build_lock(handler: Handler) -> Handler:
    def handle(context: RouteContext, request: Request) -> Response:
        with _build_lock:
            return handler(context, request)

    return handle


def get_v2(context: RouteContext, request: Request) -> Response:
    for accepted in request.headers.get("accept", "").split(","):
        media = accepted.split(";")[0].strip()
        if media == gnostic.MEDIA_TYPE:
            body = _current_documents(context).v2_protobuf
            return _respond_with_etag(request, body, gnostic.CONTENT_TYPE)
        if media in ("application/json", "application/*", "*/*", ""):
            break
    return _respond_with_etag(request, _current_documents(context).v2)


def get_v3_index(context: RouteContext, request: Request) -> Response:
    return _respond_with_etag(request, _current_documents(context).index)


def _group_version_response(context: RouteContext, request: Request, path: str) -> Response:
    documents = _current_documents(context)
    body = documents.v3(path)
    if body is None:
        raise StatusError("404 page not found", code=404, reason="NotFound")
    given, own = request.query.get("hash", ""), documents.hash(path)
    if given and given != own:
        headers = {"location": f"/openapi/v3/{path}?hash={own}", "cache-control": "no-cache, private"}
        return Response(301, b"", headers=headers)
    if given:
        until = time.strftime("%a, %d %b %Y %H:%M:%S GMT", time.gmtime(time.time() + IMMUTABLE_SECONDS))
        return _respond_with_etag(request, body, expires=until)
    return _respond_with_etag(request, body)


def get_core_version(context: RouteContext, request: Request) -> Response:
    return _group_version_response(context, request, f"api/{request.params['version']}")


def get_group_version(context: RouteContext, request: Request) -> Response:
    return _group_version_response(context, request, f"apis/{request.params['group']}/{request.params['version']}")


ROUTES = [
    BuiltInRoute("GET", "/openapi/v2", _with_build_lock(get_v2)),
    BuiltInRoute("GET", "/openapi/v3", _with_build_lock(get_v3_index)),
    BuiltInRoute("GET", "/openapi/v3/api/{version}", _with_build_lock(get_core_version)),
    BuiltInRoute("GET", "/openapi/v3/apis/{group}/{version}", _with_build_lock(get_group_version)),
]
