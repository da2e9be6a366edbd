"""`/`, `/api`, `/apis` and the documents below them: discovery.

The documents are built once, and again when the kinds or APIServices change. In between they are returned as bytes. The
path of a group or version without kinds returns NotFound, like any other unknown path.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from knarr.apiserver import discovery
from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import Request, Response, Route
from knarr.errors import StatusError
from knarr.kits.objects import Object

if TYPE_CHECKING:
    from collections.abc import Callable

    Make = Callable[[discovery.ApiServiceIndex], Object | None]

_cache: dict[tuple[int, object, str, str], tuple[bytes, str]] = {}
# The cached documents: two forms and two versions of a few paths. The cache is cleared when the kinds change.
DOCUMENTS_MAX = 256


def _cached_response(server: RouteContext, request: Request, form: str, make: Make) -> Response:
    snapshot = server.aggregator.snapshot
    key = (id(server), (server.generation, snapshot.generation), request.path, form)
    known = _cache.get(key)
    if known is None:
        document = make(snapshot.registered)
        if document is None:
            raise StatusError("404 page not found", code=404, reason="NotFound")
        body = discovery.encode(document)
        known = body, discovery.etag(body)
        if len(_cache) >= DOCUMENTS_MAX:
            _cache.clear()
        _cache[key] = known
    body, tag = known
    headers = {"vary": "Accept"}
    if form:
        headers |= {"etag": tag, "cache-control": "public"}
        if request.headers.get("if-none-match") == tag:
            # caches update their headers from a 304; without the right type there, a cached document would be
            # misinterpreted
            return Response(304, b"", discovery.AGGREGATED_MEDIA_TYPE.format(version=form), headers)
        return Response(200, body, discovery.AGGREGATED_MEDIA_TYPE.format(version=form), headers)
    return Response(200, body, headers=headers | {"cache-control": "no-cache, private"})


def get_api(server: RouteContext, request: Request) -> Response:
    form = discovery.accepted_form(request.headers.get("accept", ""))
    if form:
        return _cached_response(
            server, request, form, lambda _: discovery.aggregated_discovery(server.kinds, True, form)
        )
    # The address that the client used, because no other is known to work for it.
    return Response(
        200, discovery.encode(discovery.api_versions(request.headers.get("host", ""))), headers={"vary": "Accept"}
    )


def get_apis(server: RouteContext, request: Request) -> Response:
    form = discovery.accepted_form(request.headers.get("accept", ""))
    if form:
        return _cached_response(
            server, request, form, lambda more: discovery.aggregated_discovery(server.kinds, False, form, more)
        )
    return _cached_response(server, request, "", lambda more: discovery.api_group_list(server.kinds, more))


def get_root(server: RouteContext, request: Request) -> Response:
    return _cached_response(server, request, "", lambda more: discovery.paths(server.kinds, more))


def get_core_resources(server: RouteContext, request: Request) -> Response:
    return _cached_response(server, request, "", lambda _: discovery.api_resource_list(server.kinds, "", "v1"))


def get_group(server: RouteContext, request: Request) -> Response:
    name = request.params["group"]
    return _cached_response(server, request, "", lambda more: discovery.api_group(server.kinds, name, more))


def get_resources(server: RouteContext, request: Request) -> Response:
    of = request.params["group"], request.params["version"]
    return _cached_response(server, request, "", lambda _: discovery.api_resource_list(server.kinds, *of))


ROUTES = [
    Route("GET", "/", get_root),
    Route("GET", "/api", get_api),
    Route("GET", "/api/v1", get_core_resources),
    Route("GET", "/apis", get_apis),
    Route("GET", "/apis/{group}", get_group),
    Route("GET", "/apis/{group}/{version}", get_resources),
]
