"""/knarr/v1/login: the OIDC providers, as this server sees them. For `knarr status`."""

from __future__ import annotations

from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import Request, Response, Route, answer


def get_providers(server: RouteContext, request: Request) -> Response:
    """GET /knarr/v1/login"""
    found = [{"issuer": issuer, "keys": keys, "error": error} for issuer, keys, error in server.gateway.providers()]
    return answer(request, {"providers": found})


ROUTES = [Route("GET", "/knarr/v1/login", get_providers)]
