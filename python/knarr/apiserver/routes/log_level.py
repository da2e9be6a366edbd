"""PUT /debug/flags/v: sets the log level of this master. As in Kubernetes, RBAC must allow `put` on that path."""

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.errors import StatusError
from knarr.kits.log_format import LEVELS

DEBUG_VERBOSITY_MIN = 4


def set_level(context: RouteContext, request: Request) -> Response:
    """Set the log level from the request body, which is a level name or a Kubernetes verbosity."""
    level = request.body.decode("ascii", "replace").strip()
    if level.isdecimal() and len(level) < 10:
        level = "debug" if int(level) >= DEBUG_VERBOSITY_MIN else "info"
    if level not in LEVELS:
        raise StatusError.bad_request(f"the log level must be a number, or one of {', '.join(LEVELS)}")
    context.host.set_log_level(level)
    return Response(200, f"the log level is {level}\n".encode(), "text/plain")


ROUTES = [BuiltInRoute("PUT", "/debug/flags/v", set_level)]
