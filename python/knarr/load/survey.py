"""Surveys a cluster before a run: which workloads it has, and which addresses are in use."""

from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network, ip_network
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import list_objects
from knarr.client.protocol import Object
from knarr.client.resources import CRON_JOBS, NAMESPACES, NODES, PODS, SERVICE_CIDRS, SERVICES
from knarr.cluster.refusal import Refusal
from knarr.conventions.load_runs import LABEL, run_of
from knarr.ingress import settings as ingress
from knarr.kits.objects import annotations_of, at, controller_of, has_ended, labels_of, name_of, namespace_of
from knarr.kits.text.wording import format_names
from knarr.network.pod_routes import pod_ranges

FLAG: Final = "--yes-load-this-server"
_SYSTEM_NAMESPACES: Final = ("kube-system", "kube-public", "kube-node-lease", ingress.NAMESPACE)
_BLOCKS: Final = tuple(IPv4Network(f"{first}.0.0.0/8") for first in range(240, 255))
"""The reserved addresses, which the Internet does not route. Some clusters use a part of them for pods."""


@dataclass
class Survey:
    is_empty: bool = True  # whether the cluster has neither nodes nor pods
    # Whether each workload tolerates the taint of hollow nodes. System and load test namespaces are left out.
    workloads: dict[str, bool] = field(default_factory=dict)
    used_blocks: set[IPv4Network] = field(default_factory=set)

    def refuse_workloads(self, has_hollow_nodes: bool) -> None:
        """Raise Refusal if the cluster has workloads."""
        if not self.workloads:
            return
        message = f"this cluster runs workloads that a load test can slow down: {format_names(sorted(self.workloads))}"
        if has_hollow_nodes and (tolerant := sorted(name for name, tolerates in self.workloads.items() if tolerates)):
            message += f". New pods of these could get a hollow node, and would not start: {format_names(tolerant)}"
        raise Refusal(message, f"use a cluster without workloads, or add {FLAG}")

    def free_block(self) -> IPv4Network:
        """Addresses for hollow nodes and their pods. Raises Refusal."""
        for block in _BLOCKS:
            if block not in self.used_blocks:
                return block
        message = f"this cluster has addresses in every block from {_BLOCKS[0]} to {_BLOCKS[-1]}"
        raise Refusal(message, "hollow nodes need one of them; use another cluster, or --nodes 0")

    def add_addresses(self, *texts: object) -> None:
        """Record addresses and ranges. Anything else is ignored."""
        for text in map(str, texts):
            # Skip single addresses that cannot be in _BLOCKS, because parsing a million of them would take seconds.
            if "/" in text or text.startswith(("24", "25")):
                with suppress(ValueError):
                    network = ip_network(text, strict=False)
                    if isinstance(network, IPv4Network) and network.broadcast_address >= _BLOCKS[0].network_address:
                        self.used_blocks.update(block for block in _BLOCKS if block.overlaps(network))


async def survey_cluster(client: HttpClient) -> Survey:
    """Read all namespaces, nodes, pods, CronJobs and Services, a page at a time. Raises ApiError."""
    survey, ignored = Survey(), set(_SYSTEM_NAMESPACES)
    async for namespace in list_objects(client, NAMESPACES):
        survey.add_addresses(*annotations_of(namespace).get(pod_ranges.ANNOTATION, "").split(","))
        if run_of(namespace):
            ignored.add(name_of(namespace))
    async for node in list_objects(client, NODES):
        survey.is_empty = False
        survey.add_addresses(*(at(node, "spec", "podCIDRs") or ()))
        survey.add_addresses(*(each["address"] for each in at(node, "status", "addresses") or ()))
    async for pod in list_objects(client, PODS):
        if has_ended(pod):
            continue
        survey.is_empty = False
        survey.add_addresses(*(each["ip"] for each in at(pod, "status", "podIPs") or ()))
        if namespace_of(pod) not in ignored:
            survey.workloads[_workload_of(pod)] = _tolerates_hollow_nodes(pod["spec"])
    async for job in list_objects(client, CRON_JOBS):
        if namespace_of(job) not in ignored and not at(job, "spec", "suspend"):
            spec = at(job, "spec", "jobTemplate", "spec", "template", "spec")
            survey.workloads[f"CronJob {namespace_of(job)}/{name_of(job)}"] = _tolerates_hollow_nodes(spec)
    async for service in list_objects(client, SERVICES):
        survey.add_addresses(*(at(service, "spec", "clusterIPs") or ()), *(at(service, "spec", "externalIPs") or ()))
        survey.add_addresses(*(each.get("ip") for each in at(service, "status", "loadBalancer", "ingress") or ()))
    with suppress(NotFound):  # Kubernetes has this kind since 1.33.
        async for ranges in list_objects(client, SERVICE_CIDRS):
            survey.add_addresses(*(at(ranges, "spec", "cidrs") or ()))
    return survey


def _workload_of(pod: Object) -> str:
    owner = controller_of(pod) or {"kind": "Pod", "name": name_of(pod)}
    kind, name = owner["kind"], owner["name"]
    if kind == "ReplicaSet" and (suffix := labels_of(pod).get("pod-template-hash")):
        kind, name = "Deployment", name.removesuffix(f"-{suffix}")
    return f"{kind} {namespace_of(pod)}/{name}"


def _tolerates_hollow_nodes(spec: Object) -> bool:
    return any(
        each.get("operator") == "Exists"
        and (each.get("key") or LABEL) == LABEL
        and (each.get("effect") or "NoSchedule") == "NoSchedule"
        for each in spec.get("tolerations") or ()
    )
