"""Services of type LoadBalancer. The nodes act as load balancers, so the status lists their addresses.

    all ports are free   -->  status.loadBalancer.ingress: the addresses of the Ready nodes, with the ports
    a port is in use     -->  no address (kubectl shows <pending>), and an event that says who uses it

Only one Service can have a port: the one that already has it, otherwise the oldest. An annotation of each Node lists
the ports that programs and pods use there (knarr.agent.node.used_ports). Services with a loadBalancerClass are ignored.
Source for events and for which nodes count: k8s.io/cloud-provider `controllers/service/controller.go`.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import ENDPOINT_SLICES, NODES, SERVICES, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Every, Itself, NamedByLabel
from knarr.network.values import parse_address

_EXCLUDED: Final = "node.kubernetes.io/exclude-from-external-load-balancers"
_SERVICE: Final = "kubernetes.io/service-name"
_BALANCERS: Final = ("spec.type", "LoadBalancer")
_PENDING_SECONDS: Final = 10.0
"""Time until a pending Service is checked again."""

Port = tuple[str, int]


class Service(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    type: Annotated[str | None, "spec.type"]
    ports: Annotated[list[dict[str, Any]] | None, "spec.ports"]
    balancer: Annotated[str | None, "spec.loadBalancerClass"]
    address: Annotated[str | None, "spec.loadBalancerIP"]
    policy: Annotated[str | None, "spec.externalTrafficPolicy"]
    ingress: Annotated[list[dict[str, Any]] | None, "status.loadBalancer.ingress"]

    @property
    def ours(self) -> bool:
        return self.type == "LoadBalancer" and not self.balancer and self.deleted is None

    @property
    def wanted(self) -> set[Port]:
        return {(port.get("protocol") or "TCP", port["port"]) for port in self.ports or ()}

    @property
    def held(self) -> set[Port]:
        """The ports that it already has."""
        return {(port["protocol"], port["port"]) for entry in self.ingress or () for port in entry.get("ports") or ()}


class Node(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    addresses: Annotated[list[dict[str, str]] | None, "status.addresses"]
    listening: Annotated[str | None, "metadata.annotations['knarr.dev/listening']"]

    @property
    def address(self) -> str:
        """The address for external clients."""
        found = {}
        for each in reversed(self.addresses or []):
            # The API accepts any text here, but would reject the status of every Service that repeats it.
            with suppress(ValueError):
                found[each["type"]] = str(parse_address(each["address"]))
        return found.get("ExternalIP") or found.get("InternalIP") or ""


class Slice(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a Service."""
    plan = Plan()
    service = views[Service].get(*split(key))
    if service is None or not service.ours:
        views.memory.pop(key, None)
        if service is not None and service.type != "LoadBalancer" and service.ingress and service.deleted is None:
            plan.writes.append(_status(service, []))
        return plan
    nodes = [n for n in views[Node].all() if n.ready == "True" and _EXCLUDED not in (n.labels or {}) and n.address]
    why = _hindrance(views, service, nodes)
    if service.policy == "Local":
        here = _with_endpoints(views, service)
        nodes = [node for node in nodes if node.name in here]
    addresses = [] if why else sorted({node.address for node in nodes if service.address in (None, "", node.address)})
    if why:
        plan.requeue_after = _PENDING_SECONDS
        if views.memory.get(key) != why:
            text = f"Error syncing load balancer: failed to ensure load balancer: {why}"
            plan.events.append(Event(_reference(service), "SyncLoadBalancerFailed", text, "Warning"))
        views.memory[key] = why
    else:
        views.memory.pop(key, None)
    if addresses != [entry.get("ip") for entry in service.ingress or ()] or (
        addresses and service.held != service.wanted
    ):
        plan.writes.append(_status(service, addresses))
    return plan


def _hindrance(views: Views, service: Service, nodes: list[Node]) -> str:
    """Why the Service gets no address, or ""."""
    if service.address and all(node.address != service.address for node in nodes):
        return f"no node has the address {service.address}"
    others = [other for other in views[Service].with_field(*_BALANCERS) if other.ours and other.uid != service.uid]
    for port in sorted(service.wanted):
        shown = f"port {port[1]}/{port[0]} is taken"
        for other in others:
            if port in other.wanted | other.held and _rank(other, port) < _rank(service, port):
                return f"{shown} by Service {other.namespace}/{other.name}"
        if port in service.held:
            continue
        for node in nodes:
            if f"{port[0]}/{port[1]}" in (node.listening or "").split(","):
                return f"{shown} on node {node.name}"
    return ""


def _rank(service: Service, port: Port) -> tuple[bool, str, str, str]:
    return port not in service.held, service.created or "", service.namespace, service.name


def _with_endpoints(views: Views, service: Service) -> set[str]:
    """Names of the nodes with a ready endpoint. The others drop external packets."""
    slices = views[Slice].selected({"matchLabels": {_SERVICE: service.name}}, service.namespace)
    endpoints = [each for row in slices for each in row.endpoints or ()]
    return {each["nodeName"] for each in endpoints if each.get("nodeName") and _is_ready(each)}


def _is_ready(endpoint: Object) -> bool:
    return (endpoint.get("conditions") or {}).get("ready") is not False


def _reference(service: Service) -> Object:
    return reference(SERVICES, service.namespace, service.name, service.uid)


def _status(service: Service, addresses: list[str]) -> Write:
    ports = [{"port": port, "protocol": protocol} for protocol, port in sorted(service.wanted)]
    ingress = [{"ip": address, "ipMode": "VIP", "ports": ports} for address in addresses]
    done = Event(_reference(service), "EnsuredLoadBalancer", "Ensured load balancer")
    return Write(
        "patch",
        SERVICES,
        service.namespace,
        service.name,
        {"status": {"loadBalancer": {"ingress": ingress or None}}},
        "status",
        uid=service.uid,
        on_success=done if addresses and not service.ingress else None,
    )


CONTROLLER = Controller(
    name="service-lb",
    account="service-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(NODES, Node, (Every(Service, _BALANCERS),)),
        Watch(ENDPOINT_SLICES, Slice, (NamedByLabel(_SERVICE),), labels=True),
    ),
    writes=(Writes(SERVICES, ("patch",), "status", fields=("status.loadBalancer",)),),
    reconcile=reconcile,
)
