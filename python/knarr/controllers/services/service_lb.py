"""Services of type LoadBalancer. The nodes act as load balancers, so the status lists their addresses.

    all ports are free   -->  status.loadBalancer.ingress: the addresses of the Ready nodes, with the ports
    a port is in use     -->  no address (kubectl shows <pending>), and an event that says who uses it
    a new port is in use -->  the Service keeps its addresses and old ports, and gets the same event

A port belongs to only one Service. A Service that uses the port as a node port has the highest priority. Next is the
Service that already has the port, and then the oldest Service that wants the port.

A Service keeps a port until its spec drops the port, even without an address (balancer_status.py). An annotation of
each Node lists the ports that programs and pods use there (knarr.agent.node.used_ports). If a program or pod takes a
Service's port later, the Service loses only that node. Each node's proxy checks all this again (port_owners.py).

With a pool, a Service gets a virtual address instead of the nodes' addresses, or ahead of them (_address_pool.py).

A Service gets addresses of each of its families. A port on the nodes belongs to the same Service in both families.

Services with a loadBalancerClass are ignored. A terminating Service is still handled, because its spec can change.
Source for events and for which nodes count: k8s.io/cloud-provider `controllers/service/controller.go`.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.controllers._plans import patch_status, reference_to
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself, NamedByLabel, Related
from knarr.controllers.services import _address_pool as pool_rules
from knarr.controllers.services._balancer_nodes import BalancerNodes, Node, current_nodes, current_pool
from knarr.controllers.services._endpoints import SERVICE_NAME_LABEL
from knarr.controllers.services._other_balancers import BalancerStatus, unless_replaced
from knarr.network.balancer_status import Port, new_record, recorded_ports
from knarr.network.family import IPV4, IPV6, Family

_BALANCERS: Final = ("spec.type", "LoadBalancer")
_SYSTEM_NAMESPACES: Final = ("kube-system", "knarr-ingress")
"""The Services of these namespaces count as the oldest."""
_PENDING_SECONDS: Final = 10.0
"""Time until a pending Service is checked again."""


class Service(pool_rules.PoolService):
    type: Annotated[str | None, "spec.type"]
    ports: Annotated[list[dict[str, Any]] | None, "spec.ports"]
    balancer: Annotated[str | None, "spec.loadBalancerClass"]
    policy: Annotated[str | None, "spec.externalTrafficPolicy"]
    health_port: Annotated[int | None, "spec.healthCheckNodePort"]
    family_policy: Annotated[str | None, "spec.ipFamilyPolicy"]

    @property
    def is_managed(self) -> bool:
        return self.type == "LoadBalancer" and not self.balancer

    @property
    def wanted(self) -> set[Port]:
        return {(port.get("protocol") or "TCP", port["port"]) for port in self.ports or ()}

    @property
    def held(self) -> set[Port]:
        """The ports that the Service already has on the nodes, with or without an address."""
        return self.served or recorded_ports(self.conditions)

    @property
    def served(self) -> set[Port]:
        """The ports that the Service's status already lists for node addresses."""
        return self.listed if len(self.ingress or ()) > len(self.virtuals) else set()

    @property
    def listed(self) -> set[Port]:
        """The ports in the Service's status. They are the same for all addresses."""
        ports = self.ingress[0].get("ports") if self.ingress else None
        return {(port["protocol"], port["port"]) for port in ports or ()}

    @property
    def node_ports(self) -> set[Port]:
        ports = {(port.get("protocol") or "TCP", port["nodePort"]) for port in self.ports or () if port.get("nodePort")}
        return ports | {("TCP", self.health_port)} if self.health_port else ports


class Slice(ObjectRow):
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]
    address_type: Annotated[str | None, "addressType"]


class NodeGrant(NamedTuple):
    """What a Service gets on the nodes."""

    ports: set[Port]
    addresses: Mapping[str, tuple[str, ...]]  # the addresses of the nodes that can balance the Service, by node name
    obstacle: str = ""  # why the other nodes cannot


class PoolGrant(NamedTuple):
    """What a Service gets from the pool, in one family."""

    address: str
    obstacle: str
    condition: Object


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the load balancer status of the Service with the key `namespace/name`."""
    plan = Plan()
    service = views[Service].get(*split(key))
    if service is None or not service.is_managed:
        views.memory.pop(key, None)
        if service is not None:
            conditions = pool_rules.conditions_patch(service)
            if service.type != "LoadBalancer" and (service.ingress or conditions):
                plan.writes.append(_status_write(service, [], set(), conditions))
        return plan
    pool = current_pool(views)
    nodes = current_nodes(views)
    local = {family: _local_nodes(views, service, family) for family in service.families}
    uses_nodes = service.uses_nodes(pool)
    from_pool: dict[Family, PoolGrant] = {}
    if service.uses_pool(pool):
        from_pool = {each: _grant_pool(views, service, each, nodes, local[each], now) for each in service.families}
    requests = [each for each in service.requests if not from_pool or each in nodes.external_addresses]
    on_nodes = _grant_nodes(views, service, nodes, requests) if uses_nodes else NodeGrant(set(), {})
    addresses: list[str] = []
    for family in service.families:
        if family in from_pool and from_pool[family].address:
            addresses.append(from_pool[family].address)
        addresses += _node_addresses(on_nodes, family, requests, local[family])
    why = next((each.obstacle for each in from_pool.values() if each.obstacle), on_nodes.obstacle)
    if not why and uses_nodes and _lacks_ipv6_nodes(service, nodes, addresses):
        why = "no Ready node has an IPv6 address"
    if why:
        plan.requeue_after = _PENDING_SECONDS
        if views.memory.get(key) != why:
            text = f"Error syncing load balancer: failed to ensure load balancer: {why}"
            plan.events.append(Event(reference_to(SERVICES, service), "SyncLoadBalancerFailed", text, "Warning"))
        views.memory[key] = why
    else:
        views.memory.pop(key, None)
    former = pool_rules.former_condition(service, pool, addresses, now)
    record = new_record(service.conditions, on_nodes.ports, addresses, now)
    conditions = pool_rules.conditions_patch(service, *(each.condition for each in from_pool.values()), former, record)
    present = service.ingress or ()
    ports = (
        on_nodes.ports if len(addresses) > sum(bool(each.address) for each in from_pool.values()) else service.wanted
    )
    if conditions or addresses != [each.get("ip") for each in present] or (addresses and service.listed != ports):
        plan.writes.append(_status_write(service, addresses, ports, conditions))
    return plan


def _needs(service: Service, family: Family) -> bool:
    """Whether a lack of addresses of this family is a failure."""
    return family in service.families and (service.family_policy != "PreferDualStack" or len(service.families) == 1)


def _lacks_ipv6_nodes(service: Service, nodes: BalancerNodes, addresses: list[str]) -> bool:
    """Whether a Service needs IPv6, and no usable node has it.

    A node without an IPv6 address looks healthy, so only an event can explain why the status has no IPv6 address.
    """
    if not _needs(service, IPV6) or IPV6.select(addresses) or not nodes.usable:
        return False
    return not any(map(IPV6.select, nodes.usable.values()))


def _grant_pool(
    views: Views, service: Service, family: Family, nodes: BalancerNodes, local: set[str] | None, now: datetime
) -> PoolGrant:
    """Grant a Service an address from the pool. local: the only nodes that can serve the Service."""
    uses_nodes = service.uses_nodes(current_pool(views))
    request = service.request(family)

    def refused(reason: str, is_failure: bool) -> PoolGrant:
        condition = pool_rules.new_condition(service, family, pool_rules.Allocation("", reason), [], now)
        return PoolGrant("", reason if is_failure else "", condition)

    if uses_nodes and request in nodes.external_addresses:
        return refused("it asks for a node's address", is_failure=False)
    if (holders := nodes.pools.get(family)) is None:
        is_failure = bool(request) or (_needs(service, family) and not uses_nodes)
        return refused(f"the pool has no {family.name} addresses", is_failure)
    reserved = views.memory.setdefault("reserved", {}).setdefault(family.name, {})
    balancers = views[Service].with_field(*_BALANCERS)
    allocation = pool_rules.allocate(service, holders.pool, balancers, nodes.pool_addresses, reserved, now)
    if not holders.able and not allocation.problem:
        subnet = "IPv6 subnet" if family is IPV6 else "subnet"
        allocation = allocation._replace(problem=f"no Ready node is in the {subnet} of the pool")
    shown = allocation._replace(problem="") if holders.able and allocation.address else allocation
    return PoolGrant(*allocation, pool_rules.new_condition(service, family, shown, holders.candidates(local), now))


def _grant_nodes(views: Views, service: Service, nodes: BalancerNodes, requests: list[str]) -> NodeGrant:
    """Grant a Service the nodes' addresses.

    A Service gets all its new ports or none of them. It keeps the ports that it already has.

    requests: the node addresses that the Service asks for.
    """
    wanted, held = service.wanted, service.held
    kept = wanted & held
    if problem := _node_request_problem(service, nodes, requests):
        return NodeGrant(kept, {}, problem)
    if conflicts := sorted(_port_conflicts(views, service)):
        port, owner = conflicts[0]
        kept -= {lost for lost, _ in conflicts}
        return _grant_free_nodes(nodes, kept, _conflict_message(port, f"by Service {owner}"))
    used = _used_on_nodes(nodes, wanted)
    if not used:
        return NodeGrant(wanted, nodes.usable)
    new = [each for each in used if each[0] not in held]
    port, name = min(new or used)
    return _grant_free_nodes(nodes, kept if new else wanted, _conflict_message(port, f"on node {name}"))


def _used_on_nodes(nodes: BalancerNodes, ports: set[Port]) -> list[tuple[Port, str]]:
    return [(port, node) for port in ports for node in nodes.listeners.get(f"{port[0]}/{port[1]}", ())]


def _grant_free_nodes(nodes: BalancerNodes, ports: set[Port], obstacle: str) -> NodeGrant:
    """Grant these ports on the nodes where none of them is in use."""
    busy = {node for _, node in _used_on_nodes(nodes, ports)}
    free = {node: addresses for node, addresses in nodes.usable.items() if node not in busy} if ports else {}
    return NodeGrant(ports, free, obstacle)


def _node_request_problem(service: Service, nodes: BalancerNodes, requests: list[str]) -> str:
    if requests and service.request_problem:
        return service.request_problem
    unknown = (each for each in requests if not any(each in addresses for addresses in nodes.usable.values()))
    return next((f"no node has the address {each}" for each in unknown), "")


def _node_addresses(grant: NodeGrant, family: Family, requests: list[str], local: set[str] | None) -> list[str]:
    """The nodes' addresses in one family.

    A request for a node's address also chooses that node for the other family, unless that family has its own request.
    """
    deciding = set(family.select(requests) or requests)
    found = grant.addresses.values() if local is None else (grant.addresses.get(name, ()) for name in local)
    chosen = (each for each in found if not deciding or not deciding.isdisjoint(each))
    return sorted(family.select({address for each in chosen for address in each}))


def _port_conflicts(views: Views, service: Service) -> Iterator[tuple[Port, str]]:
    """Yield each of the Service's ports that belongs to another Service, together with the owner's name."""
    wanted, pool = service.wanted, current_pool(views)
    own_ranks = _port_ranks(service)
    for other in (*views[Service].with_field(*_BALANCERS), *views[Service].with_field("spec.type", "NodePort")):
        if other.uid == service.uid:
            continue
        lost = wanted & other.node_ports
        if other.is_managed:
            # The other Service's spec can change at any time. So a port is free only when both the spec and the status
            # of that Service have dropped the port.
            claimed = other.held | other.wanted if other.uses_nodes(pool) else other.held
            if shared := wanted & claimed:
                ranks = _port_ranks(other)
                lost.update(port for port in shared if ranks[port] < own_ranks[port])
        for port in lost:
            yield port, f"{other.namespace}/{other.name}"


def _port_ranks(service: Service) -> dict[Port, tuple[bool | str, ...]]:
    """The rank of a Service's claim to each port; the lowest wins.

    A Service whose status lists the port with an address outranks a Service that only has the port in `held`. This
    matters because the controller of an earlier release may have given a held port to another Service.
    """
    served, held = service.served, service.held
    is_tenant = service.namespace not in _SYSTEM_NAMESPACES
    seniority = is_tenant, service.created or "", service.namespace, service.name
    return {port: (port not in served, port not in held, *seniority) for port in service.wanted | held}


def _conflict_message(port: Port, where: str) -> str:
    return f"port {port[1]}/{port[0]} is taken {where}"


def _local_nodes(views: Views, service: Service, family: Family) -> set[str] | None:
    """With the policy Local, the names of the nodes with a ready endpoint. Other nodes drop external packets."""
    if service.policy != "Local":
        return None
    slices = views[Slice].selected({"matchLabels": {SERVICE_NAME_LABEL: service.name}}, service.namespace)
    endpoints = [
        each for row in slices if (row.address_type or IPV4.name) == family.name for each in row.endpoints or ()
    ]
    return {each["nodeName"] for each in endpoints if each.get("nodeName") and _is_ready(each)}


def _if_local(views: Views, key: str) -> list[str]:
    """The key of a Service whose endpoints have changed, if its status depends on them."""
    service = views[Service].get(*split(key))
    return [key] if service is not None and service.policy == "Local" else []


def _is_ready(endpoint: Object) -> bool:
    return (endpoint.get("conditions") or {}).get("ready") is not False


def _status_write(service: Service, addresses: list[str], ports: set[Port], conditions: Object) -> Write:
    entries = [{"port": port, "protocol": protocol} for protocol, port in sorted(ports)]
    ingress = [{"ip": address, "ipMode": "VIP", "ports": entries} for address in addresses]
    done = Event(reference_to(SERVICES, service), "EnsuredLoadBalancer", "Ensured load balancer")
    body = {"status": {"loadBalancer": {"ingress": ingress or None}, **conditions}}
    return patch_status(
        SERVICES,
        service,
        body,
        revision=service.revision,
        on_success=done if addresses and not service.ingress else None,
    )


CONTROLLER = Controller(
    name="service-lb",
    account="service-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(SERVICES, BalancerStatus, (Itself(fields=("status.conditions",)),)),
        Watch(NODES, Node, (Every(Service, _BALANCERS),)),
        Watch(ENDPOINT_SLICES, Slice, (Related(NamedByLabel(SERVICE_NAME_LABEL), _if_local),), labels=True),
    ),
    writes=(Writes(SERVICES, ("patch",), "status", fields=("status.loadBalancer", "status.conditions")),),
    reconcile=partial(unless_replaced, reconcile),
)
