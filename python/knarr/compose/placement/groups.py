"""What each service needs from its node, and which services must share a node. Pure."""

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
    users: dict[str, list[int]] = {}  # for each claim, the indexes of its components
    for index, component in enumerate(components):
        for claim in set(component.claims) - shared:
            users.setdefault(claim, []).append(index)
    ungrouped = set(range(len(components)))
    groups: list[Group] = []
    for last in reversed(range(len(components))):
        if last not in ungrouped:
            continue
        ungrouped.remove(last)
        claims, members = set[str](), [last]
        for member in members:  # The list grows as more members are found.
            for claim in set(components[member].claims) - shared - claims:
                claims.add(claim)
                members += (each for each in users[claim] if each in ungrouped)
                ungrouped.difference_update(users[claim])
        groups.append(Group(claims, [components[each] for each in sorted(members)]))
    return groups[::-1]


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
