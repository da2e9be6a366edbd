"""Messages that tell the user why an entrance closes, or why the plan cannot judge it."""

from typing import Final

from knarr.diagnosis.entrances.rows import Code, Obstacle
from knarr.kits.text.wording import format_names

_CLAUSES: Final[dict[Code, str]] = {
    "UnknownClass": "no controller has the class {class!r}",
    "ControllerDown": "the ingress controller is down",
    "MissingGateway": "the Gateway {name} does not exist",
    "NoListener": "no listener of the Gateway {name} takes the route",
    "RefNotPermitted": "no ReferenceGrant allows the use of {kind} {namespace}/{name}",
    "MissingSecret": "there is no certificate in a Secret {namespace}/{name}",
    "NoBackend": "the rule has no backend",
    "NoLoadBalancer": "the load balancer has no address",
    "MissingService": "the Service {namespace}/{name} does not exist",
    "MissingPort": "the Service has no port {port}",
    "NoEndpoints": "no ready pod is behind it",
    "NoReadyPod": "no ready pod is behind it",
    "NoIPv6Address": "the pods have no IPv6 address",
    "PortMismatch": "the pods have no port {port}",
    "NotListening": "the pods do not listen on port {port}",
    "LoopbackOnly": "the pods listen on port {port} only at their loopback address",
    "Isolated": "the NetworkPolicy {policies} lets nobody in",
    "PortNotAllowed": "the NetworkPolicy {policies} does not allow the pods' port {port}",
    "ClientNotAllowed": "the NetworkPolicy {policies} lets in only other clients",
    "EgressNotAllowed": "the NetworkPolicy {policies} does not let the client out",
    "DnsNotAllowed": "the NetworkPolicy {policies} does not let the client look up names",
    "NotRead": "you may not list the kind {kind}",
    "NotJudged": "a plan does not judge this {kind}",
    "ExternalName": "it leads to the name {name}",
    "ServedByHosts": "the hosts may answer in place of pods",
    "CertificatePending": "the certificate in the Secret {namespace}/{name} has yet to be issued",
    "HostConflict": "{other} has the same host and path",
    "UnknownClient": "the NetworkPolicy {policies} lets in only some clients",
    "TooComplex": "there are too many selectors to compare",
}


def describe(obstacle: Obstacle) -> str:
    fields = dict(obstacle.fields)
    first, *others = fields.get("policies", "").split(",")
    if others:
        fields["policies"] = f"{first} (together with {format_names(others)})"
    return _CLAUSES[obstacle.code].format_map(fields)
