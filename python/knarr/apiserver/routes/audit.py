"""/knarr/v1/audit: the state of this master's audit backends, for `knarr status`."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer


def get_audit_backends(context: RouteContext, request: Request) -> Response:
    return answer(request, {"backends": [backend.status() for backend in context.audit_backends]}, protobuf=False)


ROUTES = [BuiltInRoute("GET", "/knarr/v1/audit", get_audit_backends)]
