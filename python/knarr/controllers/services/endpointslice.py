"""EndpointSlice: the pods of a Service, in slices of at most 100 endpoints with the same address family and ports.

Endpoints stay in their slice, so a change affects only one slice. New endpoints go to the fullest slice with room,
and empty slices are deleted. Services without a selector are ignored; their users create the slices. Source:
`k8s.io/endpointslice` `reconciler.go`, `utils.go`.

Every node receives every change. So in a cluster of thousands of nodes, the changes of a Service are batched (like
with kube-controller-manager's --endpointslice-updates-batch-period). The first change is written at once. Later ones
are written together, after a delay that grows with the number of nodes.
"""

import json
from datetime import UTC, datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODES, PODS, SERVICES
from knarr.controllers._plans import delete_object, reference_to, with_kind
from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByLabel, SelectedBy
from knarr.controllers.services._endpoints import (
    HEADLESS_LABEL,
    MANAGED_BY_LABEL,
    POD_FIELDS,
    SERVICE_NAME_LABEL,
    Pod,
    PortEncoder,
    Service,
    dns_hostname,
    endpoint_pods,
    ports_key,
    target_ref,
    trigger_time_annotation,
)
from knarr.controllers.services._topology import (
    Node,
    UnsafeHintsError,
    assign_zone_hints,
    zone_and_millicores,
    zone_cpu_shares,
)

MANAGER: Final = "endpointslice-controller.k8s.io"
_DISTRIBUTIONS: Final = ("PreferClose", "PreferSameZone", "PreferSameNode")
_ENDPOINTS_MAX: Final = 100
_ZONES_SECONDS: Final = 30.0  # Topology-aware Services poll this often, because Node changes do not wake them.
_BATCHING_NODES_MIN: Final = 1000
_NODES_PER_SECOND: Final = 3000  # A Service's batching delay in seconds is the node count divided by this number.


class Slice(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    family: Annotated[str | None, "addressType"]
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]
    ports: Annotated[list[dict[str, Any]] | None, "ports"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the EndpointSlices of the Service with the key `namespace/name`."""
    plan = Plan()
    namespace, name = split(key)
    service = views[Service].get(namespace, name)
    selector = {"matchLabels": {SERVICE_NAME_LABEL: name, MANAGED_BY_LABEL: MANAGER}}
    slices = [row for row in views[Slice].selected(selector, namespace) if row.deleted is None]
    written: dict[str, datetime] = views.memory.setdefault("written", {})
    if service is None or service.type == "ExternalName":
        written.pop(key, None)
        views.memory.pop(key, None)
        # The garbage collector deletes the slices of deleted Services; an ExternalName needs none.
        if service is not None:
            plan.writes += [delete_object(ENDPOINT_SLICES, row) for row in slices]
        return plan
    if not service.selector or service.deleted is not None:
        return plan
    pods = endpoint_pods(views, service, terminating=True)
    wanted = _desired_endpoints(views, service, pods)
    if service.topology_aware:
        plan.requeue_after = _ZONES_SECONDS
        _add_zone_hints(views, plan, service, wanted)
    else:
        views.memory.pop(key, None)
    metadata = {
        "labels": _slice_labels(service),
        "annotations": trigger_time_annotation(service, pods),
        "ownerReferences": [controller_reference(SERVICES, service.name, service.uid)],
    }
    taken: set[str] = set()
    by_ports: dict[object, list[Slice]] = {}
    for row in slices:
        by_ports.setdefault((row.family, ports_key(row.ports)), []).append(row)
    for (family, ports_text), endpoints in sorted(wanted.items(), key=lambda item: (item[0][0] != "IPv4", item[0])):
        ports = json.loads(ports_text)
        matching = by_ports.get((family, ports_key(ports)), [])
        taken.update(row.uid for row in matching)
        template = with_kind(ENDPOINT_SLICES, metadata=metadata, addressType=family, ports=ports)
        _sync_slices(plan, service, template, endpoints, matching)
    plan.writes += [delete_object(ENDPOINT_SLICES, row) for row in slices if row.uid not in taken]
    nodes = len(views[Node])
    if plan.writes and nodes >= _BATCHING_NODES_MIN:
        left = nodes / _NODES_PER_SECOND - (now - written.get(key, datetime.min.replace(tzinfo=UTC))).total_seconds()
        if left > 0:
            return Plan(requeue_after=left, events=plan.events)
        written[key] = now
    return plan


def _desired_endpoints(views: Views, service: Service, pods: list[Pod]) -> dict[tuple[str, str], dict[str, Object]]:
    """Endpoints by pod uid, for each family and set of ports. A family without pods has one empty set."""
    families = service.families or ["IPv4"]
    wanted: dict[tuple[str, str], dict[str, Object]] = {}
    port_encoder = PortEncoder(service)
    for pod in pods:
        ports = port_encoder.of(pod)
        for family in families:
            address = pod.address(family)
            if address:
                wanted.setdefault((family, ports), {})[pod.uid] = _build_endpoint(views, service, pod, address)
    for family in families:
        if not any(found == family for found, _ in wanted):
            wanted[(family, "[]")] = {}
    return wanted


def _build_endpoint(views: Views, service: Service, pod: Pod, address: str) -> Object:
    serving = pod.is_ready
    terminating = pod.deleted is not None
    endpoint: Object = {
        "addresses": [address],
        "conditions": {
            "ready": bool(service.publishes_not_ready) or (serving and not terminating),
            "serving": serving,
            "terminating": terminating,
        },
        "targetRef": target_ref(pod),
    }
    if pod.node:
        endpoint["nodeName"] = pod.node
        node = views[Node].get("", pod.node)
        if node is not None and node.zone:
            endpoint["zone"] = node.zone
    if dns_hostname(pod, service):
        endpoint["hostname"] = dns_hostname(pod, service)
    if hints := _distribution_hints(service, endpoint):
        endpoint["hints"] = hints
    return endpoint


def _distribution_hints(service: Service, endpoint: Object) -> Object:
    """The hints of a ready endpoint, according to the Service's trafficDistribution."""
    if service.topology_aware or service.distribution not in _DISTRIBUTIONS or not endpoint["conditions"]["ready"]:
        return {}
    node = endpoint.get("nodeName") if service.distribution == "PreferSameNode" else None
    return {field: [{"name": name}] for field, name in (("forZones", endpoint.get("zone")), ("forNodes", node)) if name}


def _add_zone_hints(
    views: Views, plan: Plan, service: Service, desired: dict[tuple[str, str], dict[str, Object]]
) -> None:
    """Adds hints to the ready endpoints. An Event reports when hints are enabled, or why they cannot be."""
    shares = from_all_rows(views, Node, zone_and_millicores, zone_cpu_shares)
    last_messages: dict[str, str] = views.memory.setdefault(f"{service.namespace}/{service.name}", {})
    about = reference_to(SERVICES, service)
    for family in sorted({family for family, _ in desired}):
        endpoints = {uid: each for (own, _), group in desired.items() if own == family for uid, each in group.items()}
        ready = [endpoints[uid] for uid in sorted(endpoints) if endpoints[uid]["conditions"]["ready"]]
        try:
            zones = assign_zone_hints([each.get("zone") for each in ready], shares)
            for endpoint, zone in zip(ready, zones, strict=True):
                endpoint["hints"] = {"forZones": [{"name": zone}]}
            text = f"Topology Aware Hints has been enabled, addressType: {family}"
            event = Event(about, "TopologyAwareHintsEnabled", text)
        except UnsafeHintsError as why:
            event = Event(about, "TopologyAwareHintsDisabled", f"{why}, addressType: {family}", "Warning")
        if last_messages.get(family) != event.message:
            last_messages[family] = event.message
            plan.events.append(event)


def _sync_slices(
    plan: Plan, service: Service, template: Object, wanted: dict[str, Object], slices: list[Slice]
) -> None:
    """Distribute the `wanted` endpoints over existing and new slices. `template` has the slices' other fields."""
    labels = template["metadata"]["labels"]
    left = dict(wanted)
    after: dict[str, list[Object]] = {}
    for row in slices:
        kept = []
        for endpoint in row.endpoints or []:
            uid = (endpoint.get("targetRef") or {}).get("uid", "")
            if uid in left:
                kept.append(left.pop(uid))
        after[row.uid] = kept
    changed = {row.uid for row in slices if after[row.uid] != (row.endpoints or []) or (row.labels or {}) != labels}
    new = list(left.values())
    # Prefer the slices that must be written anyway, fullest first. Then use any other slice that has room.
    by_room = sorted(slices, key=lambda row: (row.uid not in changed, -len(after[row.uid]), row.name))
    for row in by_room:
        room = _ENDPOINTS_MAX - len(after[row.uid])
        if new and room > 0 and (row.uid in changed or len(new) <= room):
            after[row.uid] += new[:room]
            new = new[room:]
            changed.add(row.uid)
    empty = [row for row in slices if not after[row.uid]]
    needs_placeholder = len(empty) == len(slices) and not new  # a Service without endpoints keeps one empty slice
    for row in slices:
        if not after[row.uid] and not (needs_placeholder and row is empty[0]):
            plan.writes.append(delete_object(ENDPOINT_SLICES, row))
        elif row.uid in changed:
            body = _slice_body(template, after[row.uid], name=row.name, uid=row.uid, resourceVersion=str(row.revision))
            plan.writes.append(
                Write("update", ENDPOINT_SLICES, row.namespace, row.name, body, uid=row.uid, revision=row.revision)
            )
    chunks = [new[start : start + _ENDPOINTS_MAX] for start in range(0, len(new), _ENDPOINTS_MAX)]
    if not slices and not chunks:
        chunks = [[]]
    for chunk in chunks:
        body = _slice_body(template, chunk, generateName=f"{service.name}-")
        plan.writes.append(Write("create", ENDPOINT_SLICES, service.namespace, body=body))


def _slice_body(template: Object, endpoints: list[Object], **metadata: str) -> Object:
    return template | {"metadata": template["metadata"] | metadata, "endpoints": endpoints}


def _slice_labels(service: Service) -> dict[str, str]:
    """The slice's labels: those of the Service, plus the service-name, managed-by and headless labels."""
    reserved = {SERVICE_NAME_LABEL, MANAGED_BY_LABEL, HEADLESS_LABEL}
    labels = {key: value for key, value in (service.labels or {}).items() if key not in reserved}
    labels |= {SERVICE_NAME_LABEL: service.name, MANAGED_BY_LABEL: MANAGER}
    if service.headless:
        labels[HEADLESS_LABEL] = ""
    return labels


CONTROLLER = Controller(
    name="endpointslice",
    account="endpointslice-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(PODS, Pod, (SelectedBy(Service, "spec.selector", plain=True, fields=POD_FIELDS),), labels=True),
        Watch(ENDPOINT_SLICES, Slice, (NamedByLabel(SERVICE_NAME_LABEL),), labels=True),
        Watch(NODES, Node),
    ),
    writes=(Writes(ENDPOINT_SLICES, ("create", "delete", "update")),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["services/finalizers"], "verbs": ["update"]},),
)
