"""The API for programs: the protocol `Client`, its HTTP implementation, kubeconfigs, and informers.

Knows: paths, verbs, Status responses, watches and how to resume them. Does not know: any kind, the store, a
controller. Start reading at protocol.py. http.py implements it over HTTP, and informer.py uses it to keep a list up
to date.

Names are imported on first use, so that `import knarr.client` is cheap.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from knarr.client.errors import (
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
    from knarr.client.http import HttpClient
    from knarr.client.informer import Informer
    from knarr.client.kubeconfig import Connection, load_kubeconfig
    from knarr.client.protocol import Client, Object, Resource, WatchEvent

_NAMES_BY_MODULE = {
    "http": ("HttpClient",),
    "informer": ("Informer",),
    "kubeconfig": ("Connection", "load_kubeconfig"),
    "protocol": ("Client", "Object", "Resource", "WatchEvent"),
}
_MODULE_OF = {name: module for module, names in _NAMES_BY_MODULE.items() for name in names}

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


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    value: object = getattr(import_module(f"{__name__}.{_MODULE_OF.get(name, 'errors')}"), name)
    globals()[name] = value
    return value
