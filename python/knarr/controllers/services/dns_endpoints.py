"""Gives the Service kube-dns an EndpointSlice for each master, for nodes that run kube-proxy.

knarr's own nodes answer at the Service's address themselves, and ignore these endpoints. Each node also answers at the
network address of its pod range (knarr.network.dns). Other nodes reach that address just as they reach the node's pods.
"""

from datetime import datetime
from ipaddress import ip_network
from typing import Annotated, Any, Final

from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.controllers._plans import with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.host_settings import host_settings
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByField
from knarr.conventions.node_readiness import serves_traffic

_NAMESPACE: Final = "kube-system"
_SERVICE: Final = "kube-dns"
_LABELS: Final = {"kubernetes.io/service-name": _SERVICE, "endpointslice.kubernetes.io/managed-by": "dns.knarr.dev"}
_PORTS: Final = [{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53, "protocol": "TCP"}]
_NODE: Final = "knarr.dev/node"
_MASTER: Final = "metadata.labels['node-role.kubernetes.io/control-plane']"
_RECHECK_SECONDS: Final = 60.0
"""The polling interval. The Service is polled, because watching it would wake the keys of all nodes."""


class Node(ObjectRow):
    """A Node that may serve DNS."""

    master: Annotated[str | None, _MASTER]
    # Only knarr's agent sets this annotation.
    listening: Annotated[str | None, "metadata.annotations['knarr.dev/listening']"]
    pod_cidr: Annotated[str | None, "spec.podCIDR"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_reason: Annotated[str | None, "status.conditions[type=Ready].reason"]


class Service(ObjectRow):
    selector: Annotated[dict[str, str] | None, "spec.selector"]


class Slice(ObjectRow):
    node: Annotated[str | None, f"metadata.annotations['{_NODE}']"]
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the DNS EndpointSlice of the Node with the key `/name`. A deleted Node's slice is garbage-collected."""
    node = views[Node].get("", split(key)[1])
    if node is None:
        return Plan()
    name = f"{_SERVICE}-{node.uid}"
    found, service = views[Slice].get(_NAMESPACE, name), views[Service].get(_NAMESPACE, _SERVICE)
    is_master = node.master is not None and node.listening is not None
    plan = Plan(requeue_after=_RECHECK_SECONDS if is_master else None)
    address = _network_address(node.pod_cidr)
    # If the Service has a selector, the cluster runs its DNS server in pods, so no slice is needed either.
    is_off = "dns" in host_settings(views).disable
    if is_off or not is_master or not address or service is None or service.selector:
        if found is not None:
            plan.writes.append(Write("delete", ENDPOINT_SLICES, _NAMESPACE, name, uid=found.uid, missing_ok=True))
        return plan
    endpoints = [
        {
            "addresses": [address],
            "conditions": {"ready": serves_traffic(node.ready, node.ready_reason)},
            "nodeName": node.name,
        }
    ]
    if found is None:
        owner = {"apiVersion": "v1", "kind": "Node", "name": node.name, "uid": node.uid}
        metadata = {"name": name, "labels": _LABELS, "annotations": {_NODE: node.name}, "ownerReferences": [owner]}
        body = with_kind(ENDPOINT_SLICES, metadata=metadata, addressType="IPv4", endpoints=endpoints, ports=_PORTS)
        plan.writes.append(Write("create", ENDPOINT_SLICES, _NAMESPACE, body=body, exists_ok=True))
    elif found.endpoints != endpoints:
        plan.writes.append(Write("patch", ENDPOINT_SLICES, _NAMESPACE, name, {"endpoints": endpoints}, uid=found.uid))
    return plan


def _network_address(cidr: str | None) -> str:
    try:
        network = ip_network(cidr or "", strict=False)
    except ValueError:
        return ""
    return str(network.network_address) if network.version == 4 else ""


CONTROLLER = Controller(
    name="dns-endpoints",
    account="dns-endpoints-controller",
    watches=(
        # This matches the nodes that have the master label, because the JSON of any label value contains a quote.
        Watch(NODES, Node, (Itself(containing=(_MASTER, '"')),)),
        Watch(SERVICES, Service),
        Watch(ENDPOINT_SLICES, Slice, (NamedByField(f"metadata.annotations['{_NODE}']"),)),
    ),
    writes=(Writes(ENDPOINT_SLICES, ("create", "delete", "patch")),),
    reconcile=reconcile,
)
