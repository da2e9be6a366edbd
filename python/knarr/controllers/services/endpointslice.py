"""EndpointSlice: the pods of a Service, in slices of at most 100 endpoints with the same address family and ports.

Endpoints stay in their slice, so a change affects only one slice. New endpoints go to the fullest slice with room,
and empty slices are deleted. Services without a selector are ignored; their users create the slices. Source:
`k8s.io/endpointslice` `reconciler.go`, `utils.go`.

A large Service keeps its state between reconciles (`runtime/kept.py`), so that a reconcile reads only the pods and
slices that have changed. `_slice_group.py` plans the writes. Only topology-aware routing needs all endpoints each time.
"""

import json
from collections.abc import Hashable
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODES, PODS, SERVICES
from knarr.controllers._plans import delete_object, reference_to, with_kind
from knarr.controllers.runtime.cached import Tracker, core_lens, from_all_rows
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.kept import KEPT_PODS_MIN, keep_state, take_state
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Postponement, Write
from knarr.controllers.runtime.wakes import Itself, NamedByLabel, SelectedBy
from knarr.controllers.services._endpoints import (
    HEADLESS_LABEL,
    MANAGED_BY_LABEL,
    POD_FIELDS,
    SERVICE_NAME_LABEL,
    Pod,
    Service,
    ServicePods,
    dns_hostname,
    ports_key,
)
from knarr.controllers.services._slice_group import Endpoint, Slice, SliceGroup
from knarr.controllers.services._topology import (
    Node,
    UnsafeHintsError,
    assign_zone_hints,
    zone_and_millicores,
    zone_cpu_shares,
)
from knarr.controllers.services._zone_changes import NodeZone, current_zone_changes

MANAGER: Final = "endpointslice-controller.k8s.io"
_ZONES_SECONDS: Final = 30.0  # Topology-aware Services poll this often, because Node changes do not wake them.
_NODE: Final = "spec.nodeName"


class SliceHead(ObjectRow):
    """The fields that assign a slice to a group. They are cheap to read, unlike its endpoints."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    family: Annotated[str | None, "addressType"]
    ports: Annotated[list[dict[str, Any]] | None, "ports"]


class _ServiceState:
    """The endpoints and slices of one version of a Service."""

    def __init__(self, service: Service) -> None:
        self.pods = ServicePods(service)
        self.families = service.families or ["IPv4"]
        self.groups: dict[Hashable, SliceGroup] = {}
        self.zone_change_count = 0  # How many of the changes of nodes' zones the endpoints reflect.
        self._groups_of_pod: dict[str, tuple[SliceGroup, ...]] = {}
        self._group_of_slice: dict[str, SliceGroup] = {}
        self._slice_tracker = Tracker()

    def __len__(self) -> int:
        return len(self._groups_of_pod)

    def update(self, views: Views, moved_nodes: set[str]) -> None:
        """Read the changed pods and slices, and the pods on the nodes that have changed their zone."""
        changed, gone = self.pods.changes(views)
        for uid in gone:
            for group in self._groups_of_pod.pop(uid, ()):
                group.remove_endpoint(uid)
        for pod in changed:
            self._put_pod(views, pod)
        for node in sorted(moved_nodes):
            for pod in views[Pod].with_field(_NODE, node):
                if pod.uid in self._groups_of_pod:
                    self._put_pod(views, pod)
        self._read_slices(views)

    def plan(self, views: Views) -> list[Write]:
        service = self.pods.service
        metadata = {
            "labels": _slice_labels(service),
            "annotations": self.pods.trigger_time_annotation(),
            "ownerReferences": [controller_reference(SERVICES, service.name, service.uid)],
        }
        template = with_kind(ENDPOINT_SLICES, metadata=metadata)
        self.groups = {key: group for key, group in self.groups.items() if not group.is_unused}
        served = {group.family for group in self.groups.values() if group.endpoints}
        placeholders = [self._group(family, []) for family in self.families if family not in served]
        writes = []
        for group in sorted(self.groups.values(), key=lambda group: group.family):
            writes += group.plan(views[Slice], template, needs_placeholder=group in placeholders)
        return sorted(writes, key=lambda write: write.verb == "delete")

    def _group(self, family: str, ports: list[Object]) -> SliceGroup:
        if (key := (family, ports_key(ports))) not in self.groups:
            self.groups[key] = SliceGroup(self.pods.service, family, ports)
        return self.groups[key]

    def _put_pod(self, views: Views, pod: Pod) -> None:
        ports = json.loads(self.pods.ports.of(pod))
        groups = []
        for family in self.families:
            if address := pod.address(family):
                group = self._group(family, ports)
                group.ports = ports  # The group may have come from a slice, which can spell the same ports otherwise.
                group.put_endpoint(_build_endpoint(views, self.pods.service, pod, address))
                groups.append(group)
        for group in self._groups_of_pod.get(pod.uid, ()):
            if group not in groups:
                group.remove_endpoint(pod.uid)
        self._groups_of_pod[pod.uid] = tuple(groups)

    def _read_slices(self, views: Views) -> None:
        service = self.pods.service
        lens = core_lens(views, SliceHead)
        changed, gone = self._slice_tracker.selected_changes(lens, _slice_selector(service), service.namespace)
        for uid in (*gone, *(row.uid for row in changed)):
            if group := self._group_of_slice.pop(uid, None):
                group.remove_slice(uid)
        for row in changed:
            if row.deleted is None:
                group = self._group_of_slice[row.uid] = self._group(row.family or "", row.ports or [])
                group.add_slice(row.uid)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the EndpointSlices of the Service with the key `namespace/name`."""
    service = views[Service].get(*split(key))
    state: _ServiceState | None = take_state(views, key)
    if service is None or service.type == "ExternalName":
        views.memory.pop(key, None)
        # The garbage collector deletes the slices of deleted Services; an ExternalName needs none.
        slices = views[SliceHead].selected(_slice_selector(service), service.namespace) if service else []
        return Plan([delete_object(ENDPOINT_SLICES, row) for row in slices if row.deleted is None])
    if not service.selector or service.deleted is not None:
        return Plan()
    if state is not None and not state.pods.follows(service):
        state = None
    if state is not None and (seconds := state.pods.seconds_paused(now)):
        plan: Plan = Postponement(requeue_after=seconds)
    else:
        state = _updated_state(views, service, state)
        plan = Plan()
        if service.topology_aware:
            plan.requeue_after = _ZONES_SECONDS
            plan.events = _add_zone_hints(views, service, state)
        else:
            views.memory.pop(key, None)
        plan.writes = state.plan(views)
        state.pods.pause(now, sum(len(write.body["endpoints"]) for write in plan.writes if write.body))
    keep_state(views, key, state, len(state), len(views[Pod]))
    return plan


def _updated_state(views: Views, service: Service, state: _ServiceState | None) -> _ServiceState:
    moved_nodes = None if state is None else current_zone_changes(views).since(state.zone_change_count)
    if state is None or moved_nodes is None:
        state = _ServiceState(service)
    state.update(views, moved_nodes or set())
    if len(state) >= KEPT_PODS_MIN:
        state.zone_change_count = current_zone_changes(views).count
    return state


def _build_endpoint(views: Views, service: Service, pod: Pod, address: str) -> Endpoint:
    node = views[NodeZone].get("", pod.node) if pod.node else None
    return Endpoint(
        address=address,
        name=pod.name,
        uid=pod.uid,
        node=pod.node,
        zone=node.zone if node else None,
        hostname=dns_hostname(pod, service),
        is_ready=bool(service.publishes_not_ready) or (pod.is_ready and pod.deleted is None),
        is_serving=pod.is_ready,
        is_terminating=pod.deleted is not None,
    )


def _add_zone_hints(views: Views, service: Service, state: _ServiceState) -> list[Event]:
    """Adds hints to the ready endpoints. An Event reports when hints are enabled, or why they cannot be."""
    shares = from_all_rows(views, Node, zone_and_millicores, zone_cpu_shares)
    last_messages: dict[str, str] = views.memory.setdefault(f"{service.namespace}/{service.name}", {})
    about = reference_to(SERVICES, service)
    events = []
    for family in sorted(state.families):
        groups = (group for group in state.groups.values() if group.family == family)
        ready = [(each, group) for group in groups for each in group.endpoints.values() if each.is_ready]
        ready.sort(key=lambda pair: pair[0].uid)
        zones: list[str] | list[None]
        try:
            zones = assign_zone_hints([endpoint.zone for endpoint, _ in ready], shares)
            text = f"Topology Aware Hints has been enabled, addressType: {family}"
            event = Event(about, "TopologyAwareHintsEnabled", text)
        except UnsafeHintsError as why:
            zones = [None] * len(ready)
            event = Event(about, "TopologyAwareHintsDisabled", f"{why}, addressType: {family}", "Warning")
        for (endpoint, group), zone in zip(ready, zones, strict=True):
            if endpoint.hinted_zone != zone:
                group.put_endpoint(endpoint._replace(hinted_zone=zone))
        if last_messages.get(family) != event.message:
            last_messages[family] = event.message
            events.append(event)
    return events


def _slice_selector(service: Service) -> Object:
    return {"matchLabels": {SERVICE_NAME_LABEL: service.name, MANAGED_BY_LABEL: MANAGER}}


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
        Watch(PODS, Pod, (SelectedBy(Service, "spec.selector", plain=True, fields=POD_FIELDS),), (_NODE,), labels=True),
        Watch(ENDPOINT_SLICES, Slice, (NamedByLabel(SERVICE_NAME_LABEL),), labels=True),
        Watch(ENDPOINT_SLICES, SliceHead, (NamedByLabel(SERVICE_NAME_LABEL),)),
        Watch(NODES, Node),
        Watch(NODES, NodeZone),
    ),
    writes=(Writes(ENDPOINT_SLICES, ("create", "delete", "update")),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["services/finalizers"], "verbs": ["update"]},),
)
