"""/knarr/v1/verdict: the faults of the whole cluster or, with `scope=host`, those that only this master can see."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer
from knarr.conventions.faults import VERDICT_PATH
from knarr.errors import StatusError


def get_verdict(context: RouteContext, request: Request) -> Response:
    # The result quotes objects and logs of all namespaces, so RBAC access to the URL is not enough.
    if "system:masters" not in request.user.groups:
        raise StatusError.forbidden("", "", "", f"{request.user.name} is not in the group system:masters")
    scope = request.query.get("scope", "all")
    if scope not in ("all", "host"):
        raise StatusError.bad_request("scope must be all or host")
    if context.host.verdict is None:
        raise StatusError.not_found("", "verdicts", scope)
    return answer(request, context.host.verdict(scope), protobuf=False)


ROUTES = [BuiltInRoute("GET", VERDICT_PATH, get_verdict, authorizes=True)]
