"""Which kinds a copy holds, and how much of each the user could read.

A kind that is not named here never reaches a copy. That keeps webhooks and APIServices out of it.
"""

from dataclasses import dataclass, field
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Resource
from knarr.planning.report import Unread

_WORKLOADS: Final = "what they do to their pods is unknown"
_VOLUMES: Final = "every claim is assumed to get a volume, and reclaim policies are unknown"
_DEVICES: Final = "which pods get devices may be reported wrongly"
_CHECKS: Final = "some checks are skipped"
_ENTRANCES: Final = "where addresses lead is not known in full"
_REFERENCES: Final = "pods are assumed to find those that they use"

#: The kinds that affect pods or entrances. Each value says what happens if the user cannot read the kind.
#: The kinds are read in this order, dependents before owners. Otherwise a dependent that is created between two lists
#: could lack its owner in the copy, and look like garbage.
COPIED: Final[dict[Resource, str]] = {
    resources.PODS: "",
    resources.REPLICA_SETS: "",
    resources.CONTROLLER_REVISIONS: _WORKLOADS,
    resources.JOBS: _WORKLOADS,
    resources.PERSISTENT_VOLUME_CLAIMS: "pods with claims may be reported as Pending, and deleted claims are missed",
    resources.PERSISTENT_VOLUMES: _VOLUMES,
    resources.SERVICES: "harm to Services is missed",
    resources.ENDPOINT_SLICES: _ENTRANCES,
    resources.INGRESSES: _ENTRANCES,
    resources.INGRESS_CLASSES: _ENTRANCES,
    resources.NETWORK_POLICIES: _ENTRANCES,
    resources.CONFIG_MAPS: _REFERENCES,
    resources.SECRETS: _REFERENCES,
    resources.SERVICE_ACCOUNTS: _CHECKS,
    resources.POD_DISRUPTION_BUDGETS: "no budget blocks",
    resources.RESOURCE_QUOTAS: "no quota refuses pods",
    resources.LIMIT_RANGES: _CHECKS,
    resources.DEPLOYMENTS: _WORKLOADS,
    resources.STATEFUL_SETS: _WORKLOADS,
    resources.DAEMON_SETS: _WORKLOADS,
    resources.REPLICATION_CONTROLLERS: _WORKLOADS,
    resources.CRON_JOBS: _WORKLOADS,
    resources.RESOURCE_CLAIMS: _DEVICES,
    resources.RESOURCE_CLAIM_TEMPLATES: _DEVICES,
    resources.RESOURCE_SLICES: _DEVICES,
    resources.DEVICE_TAINT_RULES: _DEVICES,
    resources.DEVICE_CLASSES: _DEVICES,
    resources.CSI_NODES: _CHECKS,
    resources.CSI_DRIVERS: _CHECKS,
    resources.CSI_STORAGE_CAPACITIES: _CHECKS,
    resources.STORAGE_CLASSES: _VOLUMES,
    resources.PRIORITY_CLASSES: _CHECKS,
    resources.RUNTIME_CLASSES: _CHECKS,
    resources.NODES: "every new pod is assumed to fit",
    resources.NAMESPACES: _CHECKS,
}
#: No plan is possible without these kinds.
REQUIRED: Final = (resources.PODS, resources.REPLICA_SETS)
#: A copy that is made for a test also has these kinds, and all custom objects.
COPIED_FOR_TESTS: Final = (
    resources.HORIZONTAL_POD_AUTOSCALERS,
    resources.ROLES,
    resources.ROLE_BINDINGS,
    resources.CLUSTER_ROLES,
    resources.CLUSTER_ROLE_BINDINGS,
)
_ELSEWHERE: Final = "other namespaces are left out, and take no room on nodes"
_OWNERS: Final = "deleting one seems to leave the objects that it owns"
_PARTLY: Final = "they are known only in the namespaces of the change"


@dataclass(slots=True)
class Coverage:
    """What was read. Resources are named as in `deployments.apps`."""

    namespaces: list[str]  # The namespaces to try for a kind that the user may not list cluster-wide.
    complete: list[str] = field(default_factory=list)  # The kinds that were read in the whole cluster.
    partial: dict[str, list[str]] = field(default_factory=dict)  # The other kinds, with the readable namespaces.
    unread_custom: list[str] = field(default_factory=list)
    has_ipv6: bool = False  # Whether an IPv6 range of Services was found.

    def has(self, resource: Resource, namespace: str = "") -> bool:
        """Whether all objects of this kind were read, in one namespace or everywhere."""
        name = resource.group_resource
        return name in self.complete or namespace in self.partial.get(name, ())

    def unread(self) -> list[Unread]:
        is_limited = not self.has(resources.PODS)
        found = [Unread(resource="pods", namespace="", consequence=_ELSEWHERE)] if is_limited else []
        for resource, consequence in COPIED.items():
            name = resource.group_resource
            if name not in self.partial:
                continue
            missing = [each for each in self.namespaces if each not in self.partial[name]]
            if missing == self.namespaces:
                missing = [""]
            found += [Unread(resource=name, namespace=each, consequence=consequence) for each in missing]
            if not missing and not is_limited:
                found.append(Unread(resource=name, namespace="", consequence=_PARTLY))
        found += [Unread(resource=name, namespace="", consequence=_OWNERS) for name in self.unread_custom]
        return sorted(found)
