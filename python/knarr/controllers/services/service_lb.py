"""Services of type LoadBalancer. The nodes act as load balancers, so the status lists their addresses.

    all ports are free   -->  status.loadBalancer.ingress: the addresses of the Ready nodes, with the ports
    a port is in use     -->  no address (kubectl shows <pending>), and an event that says who uses it

Only one Service can have a port: the one whose node port it is, else the one that already has it, else the oldest. An
annotation of each Node lists the ports that programs and pods use there (knarr.agent.node.used_ports). If one of them
comes later, the Service loses only that node. Each node's proxy checks all this again (port_owners.py).

Services with a loadBalancerClass are ignored. One that is being deleted is not: its spec can still change.
Source for events and for which nodes count: k8s.io/cloud-provider `controllers/service/controller.go`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.controllers._plans import patch_status, reference_to
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself, NamedByLabel
from knarr.controllers.services._endpoints import SERVICE_NAME_LABEL
from knarr.network.values import parse_address

_EXCLUDED: Final = "node.kubernetes.io/exclude-from-external-load-balancers"
_BALANCERS: Final = ("spec.type", "LoadBalancer")
_PENDING_SECONDS: Final = 10.0
"""Time until a pending Service is checked again."""

Port = tuple[str, int]


class Service(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    type: Annotated[str | None, "spec.type"]
    ports: Annotated[list[dict[str, Any]] | None, "spec.ports"]
    balancer: Annotated[str | None, "spec.loadBalancerClass"]
    address: Annotated[str | None, "spec.loadBalancerIP"]
    policy: Annotated[str | None, "spec.externalTrafficPolicy"]
    health_port: Annotated[int | None, "spec.healthCheckNodePort"]
    ingress: Annotated[list[dict[str, Any]] | None, "status.loadBalancer.ingress"]

    @property
    def is_managed(self) -> bool:
        return self.type == "LoadBalancer" and not self.balancer

    @property
    def wanted(self) -> set[Port]:
        return {(port.get("protocol") or "TCP", port["port"]) for port in self.ports or ()}

    @property
    def held(self) -> set[Port]:
        """The ports that its status already lists. They are the same for all addresses."""
        ports = self.ingress[0].get("ports") if self.ingress else None
        return {(port["protocol"], port["port"]) for port in ports or ()}

    @property
    def node_ports(self) -> set[Port]:
        ports = {(port.get("protocol") or "TCP", port["nodePort"]) for port in self.ports or () if port.get("nodePort")}
        return ports | {("TCP", self.health_port)} if self.health_port else ports


class Node(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    addresses: Annotated[list[dict[str, str]] | None, "status.addresses"]
    listening: Annotated[str | None, "metadata.annotations['knarr.dev/listening']"]

    @property
    def address(self) -> str:
        """The address for external clients."""
        found = {}
        for each in reversed(self.addresses or []):
            # Skip invalid addresses: a Node may list any text, but a Service status with it would be rejected.
            with suppress(ValueError):
                found[each["type"]] = str(parse_address(each["address"]))
        return found.get("ExternalIP") or found.get("InternalIP") or ""


class Slice(ObjectRow):
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the load balancer status of the Service with the key `namespace/name`."""
    plan = Plan()
    service = views[Service].get(*split(key))
    if service is None or not service.is_managed:
        views.memory.pop(key, None)
        if service is not None and service.type != "LoadBalancer" and service.ingress:
            plan.writes.append(_status_write(service, []))
        return plan
    nodes = [n for n in views[Node].all() if n.ready == "True" and _EXCLUDED not in (n.labels or {}) and n.address]
    nodes, why = _usable_nodes(views, service, nodes)
    if service.policy == "Local":
        with_endpoints = _nodes_with_endpoints(views, service)
        nodes = [node for node in nodes if node.name in with_endpoints]
    addresses = sorted({node.address for node in nodes if service.address in (None, "", node.address)})
    if why:
        plan.requeue_after = _PENDING_SECONDS
        if views.memory.get(key) != why:
            text = f"Error syncing load balancer: failed to ensure load balancer: {why}"
            plan.events.append(Event(reference_to(SERVICES, service), "SyncLoadBalancerFailed", text, "Warning"))
        views.memory[key] = why
    else:
        views.memory.pop(key, None)
    if addresses != [entry.get("ip") for entry in service.ingress or ()] or (
        addresses and service.held != service.wanted
    ):
        plan.writes.append(_status_write(service, addresses))
    return plan


def _usable_nodes(views: Views, service: Service, nodes: list[Node]) -> tuple[list[Node], str]:
    """The nodes that can balance the Service, and why the others cannot."""
    if service.address and all(node.address != service.address for node in nodes):
        return [], f"no node has the address {service.address}"
    wanted, held = service.wanted, service.held
    if conflict := min(_port_conflicts(views, service), default=None):
        return [], _conflict_message(conflict[0], f"by Service {conflict[1]}")
    names = {f"{protocol}/{number}": (protocol, number) for protocol, number in wanted}
    used = [(names[each], node.name) for node in nodes for each in (node.listening or "").split(",") if each in names]
    if not used:
        return nodes, ""
    new, busy = [each for each in used if each[0] not in held], {name for _, name in used}
    port, name = min(new or used)
    return [] if new else [node for node in nodes if node.name not in busy], _conflict_message(port, f"on node {name}")


def _port_conflicts(views: Views, service: Service) -> Iterator[tuple[Port, str]]:
    """The wanted ports that belong to other Services, with their names."""
    wanted, held = service.wanted, service.held
    for other in (*views[Service].with_field(*_BALANCERS), *views[Service].with_field("spec.type", "NodePort")):
        if other.uid == service.uid:
            continue
        lost = wanted & other.node_ports
        if other.is_managed:
            theirs = other.held
            shared = wanted & (other.wanted | theirs)
            lost.update(
                port for port in shared if _port_priority(other, port in theirs) < _port_priority(service, port in held)
            )
        if lost:
            yield min(lost), f"{other.namespace}/{other.name}"


def _port_priority(service: Service, holds_port: bool) -> tuple[bool, str, str, str]:
    return not holds_port, service.created or "", service.namespace, service.name


def _conflict_message(port: Port, where: str) -> str:
    return f"port {port[1]}/{port[0]} is taken {where}"


def _nodes_with_endpoints(views: Views, service: Service) -> set[str]:
    """Names of the nodes with a ready endpoint. The others drop external packets."""
    slices = views[Slice].selected({"matchLabels": {SERVICE_NAME_LABEL: service.name}}, service.namespace)
    endpoints = [each for row in slices for each in row.endpoints or ()]
    return {each["nodeName"] for each in endpoints if each.get("nodeName") and _is_ready(each)}


def _is_ready(endpoint: Object) -> bool:
    return (endpoint.get("conditions") or {}).get("ready") is not False


def _status_write(service: Service, addresses: list[str]) -> Write:
    ports = [{"port": port, "protocol": protocol} for protocol, port in sorted(service.wanted)]
    ingress = [{"ip": address, "ipMode": "VIP", "ports": ports} for address in addresses]
    done = Event(reference_to(SERVICES, service), "EnsuredLoadBalancer", "Ensured load balancer")
    body = {"status": {"loadBalancer": {"ingress": ingress or None}}}
    return patch_status(SERVICES, service, body, on_success=done if addresses and not service.ingress else None)


CONTROLLER = Controller(
    name="service-lb",
    account="service-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(NODES, Node, (Every(Service, _BALANCERS),)),
        Watch(ENDPOINT_SLICES, Slice, (NamedByLabel(SERVICE_NAME_LABEL),), labels=True),
    ),
    writes=(Writes(SERVICES, ("patch",), "status", fields=("status.loadBalancer",)),),
    reconcile=reconcile,
)
