"""/knarr/v1/audit: the state of this master's audit backends, for `knarr status`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from knarr.apiserver.http import Request, Response, Route, answer

if TYPE_CHECKING:
    from knarr.apiserver.server import ApiServer


def backends(server: ApiServer, request: Request) -> Response:
    """GET /knarr/v1/audit"""
    return answer(request, {"backends": [backend.status() for backend in server.audit_backends]}, protobuf=False)


ROUTES = [Route("GET", "/knarr/v1/audit", backends)]
