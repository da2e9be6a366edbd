"""/metrics: what the gateway has counted, and what the other parts of the master report at this moment."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.kits.prometheus import CONTENT_TYPE


def scrape(context: RouteContext, request: Request) -> Response:
    context.refresh_metrics()
    return Response(200, context.gateway.metrics().encode(), CONTENT_TYPE)


ROUTES = [BuiltInRoute("GET", "/metrics", scrape)]
