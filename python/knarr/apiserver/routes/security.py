"""/knarr/v1/security: fingerprints of this master's security settings, which `knarr status` compares."""

from __future__ import annotations

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer


def get_fingerprints(context: RouteContext, request: Request) -> Response:
    return answer(request, {"fingerprints": context.fingerprints()}, protobuf=False)


ROUTES = [BuiltInRoute("GET", "/knarr/v1/security", get_fingerprints)]
