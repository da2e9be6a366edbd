"""/knarr/v1/logs: searches the stored logs. The parameters are those of `LogQuery`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from knarr.apiserver.http import Request, Route, StreamedResponse, User
from knarr.errors import StatusError
from knarr.kits.gofmt import quoted
from knarr.kits.log_query import SEARCH_PATH, LogQuery

if TYPE_CHECKING:
    from knarr.apiserver.server import ApiServer


def search(server: ApiServer, request: Request) -> StreamedResponse:
    """GET /knarr/v1/logs"""
    with server.thread_shares.take(request.user.name):
        try:
            query = LogQuery.parse(request.query_pairs, check=False)
            _authorize(server, request.user, query)
            query.check()  # only now, because it compiles the pattern
        except ValueError as error:
            raise StatusError.bad_request(str(error)) from None
        from knarr.apiserver.log_search.start import start  # it loads aiohttp, which most servers never need

        return start(server, query)


def _authorize(server: ApiServer, user: User, query: LogQuery) -> None:
    """Raises StatusError (403) with the message that a request for the log itself would get."""
    resource, name = ("nodes", query.node) if query.system else ("pods", query.pod)
    attributes = {"verb": "get", "resource": resource, "subresource": "log", "namespace": query.namespace, "name": name}
    if server.authorize(user, attributes)[0]:
        return
    # Another master may have granted the role a moment ago. A read brings this one up to date.
    server.local.request("get", "", "v1", "namespaces", name="default")
    if server.authorize(user, attributes)[0]:
        return
    scope = f"in the namespace {quoted(query.namespace)}" if query.namespace else "at the cluster scope"
    why = f'User {quoted(user.name)} cannot get resource "{resource}/log" in API group "" {scope}'
    raise StatusError.forbidden("", resource, name, why)


ROUTES = [Route("GET", SEARCH_PATH, search, authorizes=True)]
