"""Chooses where an authorized query is executed."""

from functools import partial
from typing import Final

from knarr.apiserver.context import RouteContext
from knarr.apiserver.http import StreamedResponse
from knarr.apiserver.log_search.fan_out import NODES_MAX, FanOut
from knarr.apiserver.log_search.nodes import NodeList, stream_node_response
from knarr.errors import StatusError
from knarr.logs.query import LogQuery
lazy from knarr.apiserver.log_search import victorialogs

_WEIGHT_MIN: Final = 32
"""The minimum weight of a search in the stream limits, in nodes."""
_BYTES_PER_NODE: Final = 1 << 20

_response = partial(StreamedResponse, "log searches", "application/x-ndjson", keep_alive=b"\n")


def start(context: RouteContext, query: LogQuery) -> StreamedResponse:
    """Start a search in the external store if there is one, otherwise on the nodes. Raises StatusError."""
    if context.logs.store is not None:
        chunks = victorialogs.search(context.logs.store, query, _nodes_without_store(context, query))
        return _response(chunks=chunks, weight=_WEIGHT_MIN)
    nodes = NodeList(context.local, query.node)
    if len(nodes.addresses) > NODES_MAX:
        raise StatusError.bad_request(f"a search reaches at most {NODES_MAX} nodes: name a node, or set logs.store")
    weight = max(len(nodes.addresses), _WEIGHT_MIN)
    search = FanOut(query, nodes, partial(stream_node_response, context.pki_dir), weight * _BYTES_PER_NODE)
    return _response(chunks=search.run(), weight=weight)


def _nodes_without_store(context: RouteContext, query: LogQuery) -> list[str]:
    """The searched nodes that send no logs to the external store.

    All searches share one cached node list, because clusters with an external store are large.
    """
    if context.log_nodes is None:
        context.log_nodes = NodeList(context.local, "")
    context.log_nodes.refresh()
    return [name for name in context.log_nodes.without_store if query.node in ("", name)]
