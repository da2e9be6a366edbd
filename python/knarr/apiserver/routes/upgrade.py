"""/knarr/v1/upgrade/finish: raises the feature level, for `knarr upgrade finish`."""

from knarr.apiserver import upgrade
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response, answer


def finish_upgrade(context: RouteContext, request: Request) -> Response:
    """POST /knarr/v1/upgrade/finish: returns the feature level before and after."""
    before = context.store.standing()["level"]
    if upgrade.is_held(context.store):
        upgrade.finish(context.store, context.local)
    return answer(request, {"previousLevel": before, "level": context.store.standing()["level"]})


ROUTES = [BuiltInRoute("POST", "/knarr/v1/upgrade/finish", finish_upgrade)]
