"""/knarr/v1/logs: searches the stored logs. The parameters are those of `LogQuery`."""

from __future__ import annotations

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Reads, Request, StreamedResponse
from knarr.errors import StatusError
from knarr.logs.query import SEARCH_PATH, LogQuery


def search(context: RouteContext, request: Request) -> StreamedResponse:
    if context.is_disabled("log-store") and context.logs.store is None:
        raise StatusError.bad_request("the log store is off in this cluster: see the setting `disable`")
    try:
        query = LogQuery.parse(request.query_pairs)
    except ValueError as error:
        raise StatusError.bad_request(str(error)) from None
    from knarr.apiserver.log_search.start import start  # Imported late: it loads aiohttp, which is rarely needed.

    return start(context, query)


_READS = (
    Reads("nodes", "log", name_from="node", when="system"),
    Reads("pods", "log", namespace_from="namespace", name_from="pod"),
)
ROUTES = [BuiltInRoute("GET", SEARCH_PATH, search, reads=_READS)]
