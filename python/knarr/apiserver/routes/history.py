"""/knarr/v1/history: who changed what, and the objects of the past. The handlers are in `apiserver/history`, and are
imported late, because an idle server needs none of them."""

import re
from dataclasses import replace

from knarr import codec
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.history.options import ERASURES_PATH, EXPORT_PATH, PATH
from knarr.apiserver.http import Reads, Request, Response, StreamedResponse, answer
from knarr.apiserver.routes import discovery, openapi
from knarr.errors import StatusError
lazy from knarr.apiserver.history import erasing, handlers, past

_PAST = PATH + "/at/{when}/{path...}"


def list_changes(context: RouteContext, request: Request) -> Response:
    return handlers.list_changes(context, request)


def erase(context: RouteContext, request: Request) -> Response:
    return erasing.erase(context, request)


def finish_erasures(context: RouteContext, request: Request) -> Response:
    return erasing.finish_erasures(context, request)


def export(context: RouteContext, request: Request) -> Response:
    return handlers.export(context, request)


def get_status(context: RouteContext, request: Request) -> Response:
    return answer(request, context.history.status(), protobuf=False)


def read_past(context: RouteContext, request: Request) -> Response | StreamedResponse:
    path = request.params["path"]
    if target := past.parse_target(path):
        return handlers.read_past(context, request, target)
    if document := _read_document(context, request, f"/{path}"):
        return document
    raise past.no_such_path()


def _read_document(context: RouteContext, request: Request, path: str) -> Response | StreamedResponse | None:
    """The current `/version`, discovery or OpenAPI document.

    The handler is called directly, because a nested request through the gateway could wait for this request's thread.
    """
    if not context.gateway.authorize(request.user, {"verb": "get", "path": path})[0]:
        why = f'User "{request.user.name}" cannot get path "{path}"'
        raise StatusError.forbidden("", "", "", why)
    if path == "/version":
        return Response(200, codec.json_dumps(dict(context.version)))
    for route in (*discovery.ROUTES, *openapi.ROUTES):
        if found := re.fullmatch(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", route.pattern), path):
            return route.handler(context, replace(request, path=path, params=found.groupdict()))
    return None


def refuse_write(context: RouteContext, request: Request) -> Response:
    raise StatusError("the past cannot be changed", code=405, reason="MethodNotAllowed")


_SECRETS = Reads("secrets", namespace_from="namespace", name_from="name", when="secrets")
ROUTES = [
    BuiltInRoute("GET", PATH, list_changes, authorizes=True, reads=[_SECRETS]),
    BuiltInRoute("DELETE", PATH, erase, authorizes=True),
    BuiltInRoute("GET", f"{PATH}/status", get_status),
    BuiltInRoute("GET", EXPORT_PATH, export, authorizes=True),
    BuiltInRoute("POST", ERASURES_PATH, finish_erasures, authorizes=True),
    BuiltInRoute("GET", _PAST, read_past, authorizes=True),
    *(BuiltInRoute(method, _PAST, refuse_write, authorizes=True) for method in ("POST", "PUT", "PATCH", "DELETE")),
]
