"""/knarr/v1/logs: searches the stored logs. The parameters are those of `LogQuery`."""

from dataclasses import replace

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Reads, Request, StreamedResponse, User
from knarr.apiserver.local import ANY_REVISION
from knarr.errors import StatusError
from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.logs.query import SEARCH_PATH, LogQuery
lazy from knarr.apiserver.log_search.start import start


def search(context: RouteContext, request: Request) -> StreamedResponse:
    if context.is_disabled("log-store") and context.logs.store is None:
        raise StatusError.bad_request("the log store is off in this cluster: see the setting `disable`")
    try:
        query = LogQuery.parse(request.query_pairs)
    except ValueError as error:
        raise StatusError.bad_request(str(error)) from None
    return start(context, _limit_to_namespace_lifetime(context, request.user, query))


def _limit_to_namespace_lifetime(context: RouteContext, user: User, query: LogQuery) -> LogQuery:
    """Start the query at the namespace's creation, unless the user may read logs in all namespaces.

    An earlier namespace of the same name may have had another owner. The history has the same rule. Raises StatusError.
    """
    right = {"verb": "get", "group": "", "resource": "pods", "subresource": "log", "name": query.pod, "namespace": ""}
    if query.system or not query.namespace or context.gateway.authorize(user, {**right})[0]:
        return query
    live = context.local.request("get", "", "v1", "namespaces", name=query.namespace, query=ANY_REVISION)
    since = max(query.since or 0, parse_nanoseconds(live["metadata"]["creationTimestamp"]))
    return replace(query, since=since, until=None if query.until is None else max(query.until, since))


_READS = (
    Reads("nodes", "log", name_from="node", when="system"),
    Reads("pods", "log", namespace_from="namespace", name_from="pod"),
)
ROUTES = [BuiltInRoute("GET", SEARCH_PATH, search, reads=_READS)]
