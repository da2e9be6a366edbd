"""IngressNames: rejects an Ingress if Traefik would give two different Services, routes or Secrets the same name."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "IngressNames",
    order=82,
    resources=frozenset({"networking.k8s.io/ingresses"}),
    reads=("ingressclasses", "ingresses", "namespaces"),
)
