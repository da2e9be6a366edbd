"""What each service needs from its node, and which services must share a node. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from knarr.compose.component import Component
from knarr.kits.objects import Object


@dataclass(slots=True)
class Group:
    """Services that share claims, directly or through other services."""

    claims: set[str] = field(default_factory=set)
    members: list[Component] = field(default_factory=list)


def find_groups(components: Sequence[Component], shared: frozenset[str] = frozenset()) -> list[Group]:
    """Divide the components into groups.

    Each component is in one group. shared: the claims that several nodes can mount at once.
    """
    order = {each.title: index for index, each in enumerate(components)}
    groups: list[Group] = []
    for component in components:
        joined = Group(set(component.claims) - shared, [component])
        for other in [each for each in groups if each.claims & joined.claims]:
            groups = [each for each in groups if each is not other]
            joined.claims |= other.claims
            joined.members += other.members
        joined.members.sort(key=lambda each: order[each.title])
        groups.append(joined)
    return groups


def replicas_of(component: Component) -> int:
    spec = component.workload["spec"]
    return int(spec.get("replicas", spec.get("parallelism", 1)))


def local_ports(component: Component) -> list[Object]:
    """The ports that are published on one address, such as 127.0.0.1.

    Empty for a service with several replicas, because its ports are then on several nodes.
    """
    ports = component.container.get("ports") or ()
    return [each for each in ports if each.get("hostIP")] if replicas_of(component) <= 1 else []


def is_on_localhost(port: Object) -> bool:
    return bool(port["hostIP"].startswith("127."))


def bound_paths(pod_spec: Object) -> list[str]:
    """The bind mounts that only one machine has.

    Only these mounts have a hostPath `type`. The conversion sets no `type` for a path that exists on every node.
    """
    sources = (each.get("hostPath") or {} for each in pod_spec.get("volumes") or ())
    return [each["path"] for each in sources if each.get("type")]
