"""/knarr/v1/audit: the state of this master's audit backends, for `knarr status`."""

from __future__ import annotations

from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import Request, Response, Route, answer


def get_audit_backends(server: RouteContext, request: Request) -> Response:
    """GET /knarr/v1/audit"""
    return answer(request, {"backends": [backend.status() for backend in server.audit_backends]}, protobuf=False)


ROUTES = [Route("GET", "/knarr/v1/audit", get_audit_backends)]
