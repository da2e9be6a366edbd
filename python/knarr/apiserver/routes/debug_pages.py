"""/statusz and /flagz: this master's uptime, version and settings."""

from knarr import codec
from knarr.apiserver import debug_pages
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import JSON, Request, Response
from knarr.errors import StatusError

_PATHS = ("/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/version")


def get_status(context: RouteContext, request: Request) -> Response:
    return _respond(request, debug_pages.statusz(context.started_at, _PATHS))


def get_flags(context: RouteContext, request: Request) -> Response:
    return _respond(request, debug_pages.flagz(context.flags))


def _respond(request: Request, page: debug_pages.Page) -> Response:
    rendered = page.render("kube-apiserver", request.headers.get("accept", ""))
    if rendered is None:
        message = "only the following media types are accepted: application/json, application/yaml, text/plain"
        raise StatusError(message, code=406, reason="NotAcceptable")
    media_type, content = rendered
    if isinstance(content, str):
        return Response(200, content.encode(), media_type)
    return Response(
        200, codec.json_dumps(content) if media_type == JSON else codec.yaml_dump(content).encode(), media_type
    )


ROUTES = [BuiltInRoute("GET", "/statusz", get_status), BuiltInRoute("GET", "/flagz", get_flags)]
