"""DefaultIngressClass: assigns the default IngressClass, if any, to an Ingress without a class."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "DefaultIngressClass", order=80, resources=frozenset({"networking.k8s.io/ingresses"}), reads=("ingressclasses",)
)
