"""What the load balancer needs to know about all Nodes. It is computed once for all Services."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Annotated, NamedTuple

from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Views
from knarr.controllers.services._address_pool import PoolNode, choose_candidates, is_in_subnet
from knarr.conventions.node_readiness import serves_traffic
from knarr.network.balancer_status import EXCLUDED_LABEL
from knarr.network.values import parse_address
from knarr.network.virtual.pool import parse_pool


class Node(PoolNode):
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_reason: Annotated[str | None, "status.conditions[type=Ready].reason"]
    listening: Annotated[str | None, "metadata.annotations['knarr.dev/listening']"]
    excluded: Annotated[str | None, f"metadata.labels['{EXCLUDED_LABEL}']"]

    @property
    def is_eligible(self) -> bool:
        return serves_traffic(self.ready, self.ready_reason) and self.excluded is None

    @property
    def address(self) -> str:
        """The address for external clients."""
        found = {}
        for each in reversed(self.addresses or []):
            # Skip invalid addresses: a Node may list any text, but a Service status with it would be rejected.
            with suppress(ValueError):
                found[each["type"]] = str(parse_address(each["address"]))
        return found.get("ExternalIP") or found.get("InternalIP") or ""


class NodeSummary(NamedTuple):
    row: Node
    is_eligible: bool
    external: str
    addresses: tuple[str, ...]


def summarize(node: Node) -> NodeSummary:
    addresses = tuple(each.get("address", "") for each in node.addresses or ())
    return NodeSummary(node._replace(addresses=None), node.is_eligible, node.address, addresses)


class BalancerNodes:
    """Indexes the Nodes. `pool` has the virtual addresses."""

    def __init__(self, nodes: list[NodeSummary], pool: tuple[str, ...]) -> None:
        external = {node.row.name: node.external for node in nodes}
        eligible = [node.row for node in nodes if node.is_eligible]
        self.external_addresses = set(external.values())
        self.own_addresses = {each for node in nodes for each in node.addresses}.union(pool)
        self.usable = {node.name: external[node.name] for node in eligible if external[node.name]}
        self.listeners: dict[str, list[str]] = {}  # The usable nodes on which a port such as TCP/80 is in use.
        for node in eligible:
            if node.listening and node.name in self.usable:
                for port in node.listening.split(","):
                    self.listeners.setdefault(port, []).append(node.name)
        self.pool_addresses = {each for node in nodes for each in node.addresses} & set(pool) if pool else set()
        self.in_pool_subnet = {node.name: node for node in eligible if pool and is_in_subnet(pool[0], node.subnet)}
        self._candidates = choose_candidates(self.in_pool_subnet.values())

    def candidates(self, among: set[str] | None) -> list[str]:
        """The nodes that may hold a virtual address. `among` limits the choice."""
        if among is None:
            return self._candidates
        return choose_candidates([self.in_pool_subnet[name] for name in among if name in self.in_pool_subnet])


def current_pool(views: Views) -> tuple[str, ...]:
    return parse_pool(tuple(views.settings.get("load_balancer_pool", ())))


def current_nodes(views: Views) -> BalancerNodes:
    pool = current_pool(views)
    return from_all_rows(views, Node, summarize, partial(BalancerNodes, pool=pool), key=(BalancerNodes, pool))
