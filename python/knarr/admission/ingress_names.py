"""IngressNames: rejects an Ingress if Traefik would confuse its Service, route or Secret with another of that kind."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "IngressNames",
    order=82,
    resources=frozenset({"networking.k8s.io/ingresses"}),
    reads=("ingressclasses", "ingresses", "namespaces"),
)
