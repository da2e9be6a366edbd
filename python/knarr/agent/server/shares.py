"""Limits each namespace to a share of the node's log streams and sessions.

The API server sends the requests of all users with one certificate, so shares are counted by the pod's namespace.
"""

from collections.abc import Hashable, Iterable
from typing import Final, Protocol

from knarr.kits.shares import FairBudget

from .access import path_segments

NAMESPACE_STREAMS_MAX: Final = 512
"""This allows more than four streams for each pod of a full node."""
STREAMS_MAX: Final = 2048
NAMESPACE_STREAMS_MIN: Final = 16
"""Each namespace is guaranteed this many streams, even if the node has reached its limit."""
_POD_PATHS: Final = ("containerLogs", "exec", "attach", "portForward", "podFacts")


class Stream(Hashable, Protocol):
    @property
    def closed(self) -> bool: ...


def pod_namespace(path: str) -> str:
    """Return the namespace in a request path, or "" if the path is not about a pod."""
    parts = path_segments(path)
    return parts[1] if len(parts) > 1 and parts[0] in _POD_PATHS else ""


def tenant_of(path: str, query: Iterable[tuple[str, str]]) -> str:
    """Return the tenant that a request is charged to. All log searches without a namespace share one tenant."""
    if path_segments(path) == ["logSearch"]:
        return dict(query).get("namespace") or "*"
    return pod_namespace(path)


class StreamShares:
    def __init__(self) -> None:
        self._amounts = FairBudget(STREAMS_MAX, NAMESPACE_STREAMS_MAX, NAMESPACE_STREAMS_MIN)
        self._namespaces: dict[Stream, str] = {}

    def admit(self, namespace: str, stream: Stream) -> bool:
        """Admit a stream if it fits its namespace's share, and return whether it does. An admitted stream counts
        against the share until the stream is closed or released."""
        for ended in [each for each in self._namespaces if each.closed]:
            self.release(ended)
        if fits := self._amounts.request(namespace, stream, 1):
            self._namespaces[stream] = namespace
        return fits

    def release(self, stream: Stream) -> None:
        if (namespace := self._namespaces.pop(stream, None)) is not None:
            self._amounts.set(namespace, stream, 0)
