"""/knarr/v1/notifier: how the notifiers of several masters share what they have reported. It needs no majority.

The server only passes the documents on. notifications/peers.py reads them.
"""

from typing import Final

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.codec import json_loads
from knarr.errors import StatusError

PATH: Final = "/knarr/v1/notifier"


def get_state(context: RouteContext, _request: Request) -> Response:
    """This master's own state, and the last ledger that it has received."""
    state, received = context.host.notifier_state(), context.received_ledger
    return Response(200, b'{"state":%b,"received":%b}\n' % (state or b"null", received or b"null"))


def receive_ledger(context: RouteContext, request: Request) -> Response:
    """Store another master's ledger of sent notifications, because the sender may be dead by our next check."""
    try:
        is_object = isinstance(json_loads(request.body), dict)
    except ValueError:
        is_object = False
    if not is_object:
        raise StatusError.bad_request("the body must be a JSON object")
    context.received_ledger = request.body
    return Response(200, b"{}\n")


ROUTES = [BuiltInRoute("GET", PATH, get_state), BuiltInRoute("PUT", PATH, receive_ledger)]
