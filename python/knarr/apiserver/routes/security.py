"""/knarr/v1/security: fingerprints of this master's security settings, which `knarr status` compares."""

from __future__ import annotations

from typing import TYPE_CHECKING

from knarr.apiserver.http import Request, Response, Route, answer

if TYPE_CHECKING:
    from knarr.apiserver.server import ApiServer


def fingerprints(server: ApiServer, request: Request) -> Response:
    """GET /knarr/v1/security"""
    return answer(request, {"fingerprints": dict(server.security_fingerprints)}, protobuf=False)


ROUTES = [Route("GET", "/knarr/v1/security", fingerprints)]
