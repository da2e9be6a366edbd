"""The API for programs: the protocol `Client`, its HTTP implementation, kubeconfigs, and informers.

Knows: paths, verbs, Status responses, watches and how to resume them. Does not know: any kind, the store, a
controller. Start reading at protocol.py. http.py implements it over HTTP, and informer.py uses it to keep a list up
to date.

Names are imported on first use, so that `import knarr.client` is cheap.
"""

lazy from knarr.client.errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    Conflict,
    ConnectionFailed,
    Expired,
    Forbidden,
    Invalid,
    NotFound,
    ServerTimeout,
    ServiceUnavailable,
    TooManyRequests,
    Unauthorized,
)
lazy from knarr.client.http import HttpClient
lazy from knarr.client.informer import Informer
lazy from knarr.client.kubeconfig import Connection, load_kubeconfig
lazy from knarr.client.protocol import Client, Object, Resource, WatchEvent

__all__ = [
    "AlreadyExists",
    "ApiError",
    "BadRequest",
    "Client",
    "Conflict",
    "Connection",
    "ConnectionFailed",
    "Expired",
    "Forbidden",
    "HttpClient",
    "Informer",
    "Invalid",
    "NotFound",
    "Object",
    "Resource",
    "ServerTimeout",
    "ServiceUnavailable",
    "TooManyRequests",
    "Unauthorized",
    "WatchEvent",
    "load_kubeconfig",
]
