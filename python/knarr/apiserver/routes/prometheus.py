"""/metrics: what the gateway has counted, and what the other parts of the master report at this moment."""

from __future__ import annotations

from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import Request, Response, Route
from knarr.kits.prometheus import CONTENT_TYPE


def scrape(server: RouteContext, request: Request) -> Response:
    """GET /metrics"""
    server.publish()
    return Response(200, server.gateway.metrics().encode(), CONTENT_TYPE)


ROUTES = [Route("GET", "/metrics", scrape)]
