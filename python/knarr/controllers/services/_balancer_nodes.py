"""What the load balancer needs to know about all Nodes. It is computed once for all Services."""

from contextlib import suppress
from functools import partial
from typing import Annotated, NamedTuple

from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.host_settings import host_settings
from knarr.controllers.services._address_pool import PoolNode, choose_candidates, is_in_subnet
from knarr.conventions import ipv6
from knarr.conventions.node_readiness import serves_traffic
from knarr.network.balancer_status import EXCLUDED_LABEL
from knarr.network.family import FAMILIES, IPV4, Family, family_of
from knarr.network.values import parse_address
from knarr.network.virtual.pool import parse_pool


class Node(PoolNode):
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_reason: Annotated[str | None, "status.conditions[type=Ready].reason"]
    listening: Annotated[str | None, "metadata.annotations['knarr.dev/listening']"]
    excluded: Annotated[str | None, f"metadata.labels['{EXCLUDED_LABEL}']"]
    ipv6_support: Annotated[str | None, f"metadata.annotations['{ipv6.SUPPORT}']"]

    @property
    def is_eligible(self) -> bool:
        return serves_traffic(self.ready, self.ready_reason) and self.excluded is None

    def serves(self, family: Family) -> bool:
        return family is IPV4 or self.ipv6_support in (None, ipv6.READY)

    @property
    def external(self) -> tuple[str, ...]:
        """The addresses for external clients, at most one of each family."""
        found = {}
        for each in reversed(self.addresses or []):
            # Skip invalid addresses: a Node may list any text, but a Service status with it would be rejected.
            with suppress(ValueError):
                address = str(parse_address(each["address"]))
                found[family_of(address), each["type"]] = address
        served = filter(self.serves, FAMILIES)
        return tuple(
            filter(None, (found.get((each, "ExternalIP")) or found.get((each, "InternalIP")) for each in served))
        )


class NodeSummary(NamedTuple):
    row: Node
    is_eligible: bool
    external: tuple[str, ...]
    addresses: tuple[str, ...]


def summarize(node: Node) -> NodeSummary:
    addresses = tuple(each.get("address", "") for each in node.addresses or ())
    return NodeSummary(node._replace(addresses=None), node.is_eligible, node.external, addresses)


class PoolNodes:
    """The pool of one family, and the nodes that can hold its addresses."""

    def __init__(self, eligible: list[Node], pool: tuple[str, ...]) -> None:
        family = family_of(pool[0])
        self.pool = pool
        self.able = {
            node.name: node
            for node in eligible
            if node.serves(family) and is_in_subnet(pool[0], node.subnet_of(family))
        }
        self._candidates = choose_candidates(self.able.values())

    def candidates(self, among: set[str] | None) -> list[str]:
        """The nodes that may hold a virtual address. `among` limits the choice."""
        if among is None:
            return self._candidates
        return choose_candidates([self.able[name] for name in among if name in self.able])


class BalancerNodes:
    """Indexes the Nodes. `pool` has the virtual addresses."""

    def __init__(self, nodes: list[NodeSummary], pool: tuple[str, ...]) -> None:
        external = {node.row.name: node.external for node in nodes}
        eligible = [node.row for node in nodes if node.is_eligible]
        self.external_addresses = {each for node in nodes for each in node.external}
        self.own_addresses = {each for node in nodes for each in node.addresses}.union(pool)
        self.usable = {node.name: external[node.name] for node in eligible if external[node.name]}
        self.listeners: dict[str, list[str]] = {}  # The usable nodes on which a port such as TCP/80 is in use.
        for node in eligible:
            if node.listening and node.name in self.usable:
                for port in node.listening.split(","):
                    self.listeners.setdefault(port, []).append(node.name)
        self.pool_addresses = {each for node in nodes for each in node.addresses} & set(pool) if pool else set()
        self.pools = {each: PoolNodes(eligible, tuple(found)) for each in FAMILIES if (found := each.select(pool))}


def current_pool(views: Views) -> tuple[str, ...]:
    return parse_pool(host_settings(views).load_balancer_pool)


def current_nodes(views: Views) -> BalancerNodes:
    pool = current_pool(views)
    return from_all_rows(views, Node, summarize, partial(BalancerNodes, pool=pool), key=(BalancerNodes, pool))
