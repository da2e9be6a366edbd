"""/knarr/v1/security: fingerprints of this master's security settings, and mistakes in its admission manifests."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer


def get_fingerprints(context: RouteContext, request: Request) -> Response:
    body: dict[str, object] = {"fingerprints": context.fingerprints()}
    if errors := context.admission_manifests.errors():
        body["manifestErrors"] = errors
    return answer(request, body, protobuf=False)


ROUTES = [BuiltInRoute("GET", "/knarr/v1/security", get_fingerprints)]
