"""/knarr/v1/security: fingerprints of this master's security settings, which `knarr status` compares."""

from __future__ import annotations

from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import Request, Response, Route, answer


def get_fingerprints(server: RouteContext, request: Request) -> Response:
    """GET /knarr/v1/security"""
    return answer(request, {"fingerprints": dict(server.security_fingerprints)}, protobuf=False)


ROUTES = [Route("GET", "/knarr/v1/security", get_fingerprints)]
