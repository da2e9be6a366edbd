"""TenantHosts: if a namespace has the annotation `knarr.dev/hosts`, its routes and certificates may use only the host
names listed there. That namespace cannot take other namespaces' host names, and they cannot take its host names."""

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
