"""Topology-aware routing (`service.kubernetes.io/topology-mode: Auto`): assigns a Service's ready endpoints to zones,
in proportion to the zones' CPUs.

Source, also of the messages: `k8s.io/endpointslice` `topologycache`.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Final

from knarr.codec import Quantity
from knarr.controllers.runtime.declare import ObjectRow

_OVERLOAD_MAX: Final = 0.2
"""How much more than its share of the traffic an endpoint may get."""


class Node(ObjectRow):
    zone: Annotated[str | None, "metadata.labels['topology.kubernetes.io/zone']"]
    control_plane: Annotated[str | None, "metadata.labels['node-role.kubernetes.io/control-plane']"]
    master: Annotated[str | None, "metadata.labels['node-role.kubernetes.io/master']"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    cpu: Annotated[str | None, "status.allocatable.cpu"]


class UnsafeHintsError(Exception):
    """Hints would be unsafe. The message says why."""


def zone_and_millicores(node: Node) -> tuple[str | None, int] | None:
    """A node's zone and CPU; None for a master, or a node that is not ready."""
    counts = node.ready == "True" and node.control_plane is None and node.master is None
    return (node.zone, Quantity(node.cpu or "0").milli) if counts else None


def zone_cpu_shares(nodes: Iterable[tuple[str | None, int] | None]) -> dict[str, float]:
    """Each zone's fraction of the nodes' CPUs. Empty if any node lacks a zone or CPUs."""
    cpus: Counter[str] = Counter()
    for (zone, millicores), count in Counter(filter(None, nodes)).items():
        if not zone or millicores <= 0:
            return {}
        cpus[zone] += millicores * count
    return {zone: millicores / cpus.total() for zone, millicores in sorted(cpus.items())}


def assign_zone_hints(own_zones: Sequence[str | None], shares: Mapping[str, float]) -> list[str]:
    """The zone that each endpoint should serve. Raises UnsafeHintsError.

    An endpoint serves its own zone, unless another zone has too few endpoints.
    """
    if len(shares) < 2:
        raise UnsafeHintsError(
            "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes"
        )
    counts = f"({len(own_zones)} endpoints, {len(shares)} zones)"
    if len(own_zones) < len(shares):
        raise UnsafeHintsError(f"Insufficient number of endpoints {counts}")
    desired = {zone: share * len(own_zones) for zone, share in shares.items()}
    minimum = {zone: math.ceil(count * (1 / (1 + _OVERLOAD_MAX))) for zone, count in desired.items()}
    if sum(minimum.values()) > len(own_zones):
        why = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold"
        raise UnsafeHintsError(f"{why} {counts}")
    zones = [zone for zone in own_zones if zone]
    if len(zones) < len(own_zones):
        raise UnsafeHintsError("One or more endpoints do not have a zone specified")
    positions: dict[str, list[int]] = {zone: [] for zone in shares}
    for position, zone in enumerate(zones):
        positions.setdefault(zone, []).append(position)
    surplus = {zone: len(positions[zone]) - max(desired[zone], minimum[zone]) for zone in shares}
    while True:
        donor, recipient = max(surplus, key=surplus.__getitem__), min(surplus, key=surplus.__getitem__)
        amounts = surplus[donor], -surplus[recipient]
        if max(amounts) < 1 or min(amounts) < 0.5:
            return zones
        zones[positions[donor].pop()] = recipient
        surplus[donor] -= 1
        surplus[recipient] += 1
