"""`/`, `/api`, `/apis` and the documents below them: discovery.

The documents are built once, and again when the kinds or APIServices change. In between they are returned as bytes. The
path of a group or version without kinds returns NotFound, like any other unknown path.
"""

from collections.abc import Callable

from knarr.apiserver import discovery
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.apiserver.routes.metrics import GROUP as METRICS_GROUP
from knarr.errors import StatusError
from knarr.kits.objects import Object

BuildDocument = Callable[[list[Object], discovery.ApiServiceIndex], Object | None]

_cache: dict[tuple[int, object, str, str], tuple[bytes, str]] = {}
DOCUMENTS_MAX = 256  # The cache is cleared when it reaches this size.


def _cached_response(context: RouteContext, request: Request, form: str, build: BuildDocument) -> Response:
    snapshot = context.aggregator.snapshot
    lacks_metrics = context.is_disabled("metrics")
    key = (id(context), (context.registry.generation, snapshot.generation, lacks_metrics), request.path, form)
    known = _cache.get(key)
    if known is None:
        kinds = context.registry.kinds
        # A metrics server replaces all built-in versions of its group. Otherwise clients would prefer a version that
        # the metrics server does not serve.
        if lacks_metrics or any(group == METRICS_GROUP for group, _ in snapshot.remote):
            kinds = [each for each in kinds if each["group"] != METRICS_GROUP]
        document = build(kinds, snapshot.registered)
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
            # Send the content type with a 304 too, because caches update their stored headers from it.
            return Response(304, b"", discovery.AGGREGATED_MEDIA_TYPE.format(version=form), headers)
        return Response(200, body, discovery.AGGREGATED_MEDIA_TYPE.format(version=form), headers)
    return Response(200, body, headers=headers | {"cache-control": "no-cache, private"})


def get_api(context: RouteContext, request: Request) -> Response:
    form = discovery.negotiate_format(request.headers.get("accept", ""))
    if form:
        return _cached_response(
            context, request, form, lambda kinds, _: discovery.aggregated_discovery(kinds, True, form)
        )
    # Report the address that the client used, because no other address is known to be reachable for that client.
    return Response(
        200, discovery.encode(discovery.api_versions(request.headers.get("host", ""))), headers={"vary": "Accept"}
    )


def get_apis(context: RouteContext, request: Request) -> Response:
    form = discovery.negotiate_format(request.headers.get("accept", ""))
    if form:
        return _cached_response(
            context, request, form, lambda kinds, index: discovery.aggregated_discovery(kinds, False, form, index)
        )
    return _cached_response(context, request, "", discovery.api_group_list)


def get_root(context: RouteContext, request: Request) -> Response:
    return _cached_response(context, request, "", discovery.paths)


def get_core_resources(context: RouteContext, request: Request) -> Response:
    return _cached_response(context, request, "", lambda kinds, _: discovery.api_resource_list(kinds, "", "v1"))


def get_group(context: RouteContext, request: Request) -> Response:
    name = request.params["group"]
    return _cached_response(context, request, "", lambda kinds, index: discovery.api_group(kinds, name, index))


def get_resources(context: RouteContext, request: Request) -> Response:
    of = request.params["group"], request.params["version"]
    return _cached_response(context, request, "", lambda kinds, _: discovery.api_resource_list(kinds, *of))


ROUTES = [
    BuiltInRoute("GET", "/", get_root),
    BuiltInRoute("GET", "/api", get_api),
    BuiltInRoute("GET", "/api/v1", get_core_resources),
    BuiltInRoute("GET", "/apis", get_apis),
    BuiltInRoute("GET", "/apis/{group}", get_group),
    BuiltInRoute("GET", "/apis/{group}/{version}", get_resources),
]
