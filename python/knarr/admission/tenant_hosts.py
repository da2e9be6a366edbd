"""TenantHosts: confines the routes and certificates of a namespace to the names in its annotation `knarr.dev/hosts`.
That namespace cannot take the host names of other namespaces, and they cannot take its names."""

from knarr.declare import Plugin

_SECRET_USERS = ("gateways", "listenersets", "referencegrants")
_ROUTES = ("httproutes", "grpcroutes", "tlsroutes", "tcproutes", "udproutes")
_GATEWAY_API = (f"gateway.networking.k8s.io/{plural}" for plural in (*_SECRET_USERS, *_ROUTES))

PLUGIN = Plugin(
    "TenantHosts",
    order=81,
    resources=frozenset({"/secrets", "/services", "networking.k8s.io/ingresses", *_GATEWAY_API}),
    reads=("namespaces", "secrets", "ingresses", *_SECRET_USERS, *_ROUTES[:3]),
)
