"""/knarr/v1/login: the OIDC providers, as this server sees them. For `knarr status`."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer


def get_providers(context: RouteContext, request: Request) -> Response:
    found = [{"issuer": issuer, "keys": keys, "error": error} for issuer, keys, error in context.gateway.providers()]
    return answer(request, {"providers": found})


ROUTES = [BuiltInRoute("GET", "/knarr/v1/login", get_providers)]
