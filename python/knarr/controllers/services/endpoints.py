"""Endpoints: the older form of EndpointSlice, with one object per Service and at most 1,000 addresses.

A large Service keeps its state between reconciles (`runtime/kept.py`), so that a reconcile reads only the pods that
have changed. If there are too many addresses, those that are listed stay listed. So the other pods cause no writes.

Source: kubernetes `pkg/controller/endpoint/endpoints_controller.go`, `pkg/api/v1/endpoints/util.go`.
"""

import json
from collections.abc import Container
from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINTS, PODS, SERVICES
from knarr.controllers._plans import with_kind
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.kept import keep_state, take_state
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Postponement, Write
from knarr.controllers.runtime.wakes import Itself, SelectedBy
from knarr.controllers.services._endpoints import (
    HEADLESS_LABEL,
    POD_FIELDS,
    Pod,
    Service,
    ServicePods,
    dns_hostname,
    target_ref,
)

_MANAGED_BY: Final = "endpoints.kubernetes.io/managed-by"
_MANAGER: Final = "endpoint-controller"
_OVER_CAPACITY: Final = "endpoints.kubernetes.io/over-capacity"
_ADDRESSES_MAX: Final = 1000
_ADDRESS_FIELDS: Final = ("addresses", "notReadyAddresses")


class Endpoints(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    over_capacity: Annotated[str | None, "metadata.annotations['endpoints.kubernetes.io/over-capacity']"]
    subsets: Annotated[list[dict[str, Any]] | None, "subsets"]


class _Address(NamedTuple):
    ip: str
    name: str
    uid: str
    node: str | None
    hostname: str
    ports: str  # As JSON.
    is_ready: bool


class _ServiceState:
    """The addresses of one version of a Service, by the uid of their pod."""

    def __init__(self, service: Service) -> None:
        self.pods = ServicePods(service)
        self.listed: dict[str, _Address] = {}
        self.verified: Identity | None = None  # The version of the Endpoints that has exactly the listed addresses.
        self._listed_unready: dict[str, None] = {}
        # The addresses without room, by readiness. The newest is listed next, because a rollout will not replace it.
        self._spare: dict[bool, dict[str, _Address]] = {True: {}, False: {}}

    def __len__(self) -> int:
        return len(self.listed) + sum(map(len, self._spare.values()))

    def update(self, views: Views, preferred: Container[str]) -> None:
        """Read the changed pods. preferred: the pods that get room first."""
        was_truncated = len(self) > _ADDRESSES_MAX
        changed, gone = self.pods.changes(views)
        for uid in gone:
            self._remove(uid)
        for pod in sorted(changed, key=lambda pod: (pod.uid not in preferred, pod.name), reverse=True):
            address = _build_address(self.pods, pod)
            if address is None:
                self._remove(pod.uid)
            elif pod.uid not in self.listed:
                self._remove(pod.uid)
                self._spare[address.is_ready][pod.uid] = address
            elif address != self.listed[pod.uid]:
                self._remove(pod.uid)
                self._list(address)
        self._fill()
        if was_truncated != (len(self) > _ADDRESSES_MAX):
            self.verified = None

    def _fill(self) -> None:
        """List as many addresses as fit. Ready addresses take the room of the others."""
        while self._spare[True] and (len(self.listed) < _ADDRESSES_MAX or self._listed_unready):
            if len(self.listed) == _ADDRESSES_MAX:
                uid, _ = self._listed_unready.popitem()
                self._spare[False][uid] = self.listed.pop(uid)
            self._list(self._spare[True].popitem()[1])
        while self._spare[False] and len(self.listed) < _ADDRESSES_MAX:
            self._list(self._spare[False].popitem()[1])

    def _list(self, address: _Address) -> None:
        self.listed[address.uid] = address
        if not address.is_ready:
            self._listed_unready[address.uid] = None
        self.verified = None

    def _remove(self, uid: str) -> None:
        for spare in self._spare.values():
            spare.pop(uid, None)
        self._listed_unready.pop(uid, None)
        if self.listed.pop(uid, None):
            self.verified = None


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the Endpoints of the Service with the key `namespace/name`."""
    plan = Plan()
    namespace, name = split(key)
    service = views[Service].get(namespace, name)
    state: _ServiceState | None = take_state(views, key)
    if service is None:
        # Delete only Endpoints with this controller's label, not those of leader elections or operators.
        found = views[Endpoints].get(namespace, name)
        if found is not None and (found.labels or {}).get(_MANAGED_BY) == _MANAGER:
            plan.writes.append(Write("delete", ENDPOINTS, namespace, name, uid=found.uid, missing_ok=True))
        return plan
    if not service.selector or service.type == "ExternalName" or service.deleted is not None:
        return plan
    if state is None or not state.pods.follows(service):
        state = _ServiceState(service)
    if seconds := state.pods.seconds_paused(now):
        plan = Postponement(requeue_after=seconds)
    else:
        state.update(views, () if state.listed else _listed_pods(views[Endpoints].get(namespace, name)))
        if write := _correction(views, state):
            plan.writes.append(write)
            state.pods.pause(now, len(state.listed))
    keep_state(views, key, state, len(state), len(views[Pod]))
    return plan


def _correction(views: Views, state: _ServiceState) -> Write | None:
    """The write that gives the Endpoints the listed addresses; None if it has them."""
    service = state.pods.service
    namespace, name = service.namespace, service.name
    version = views[Identity].get(namespace, name)
    if version is not None and version == state.verified:
        return None
    is_truncated = len(state) > _ADDRESSES_MAX
    subsets = _build_subsets(state)
    annotations = state.pods.trigger_time_annotation() | ({_OVER_CAPACITY: "truncated"} if is_truncated else {})
    labels = {key: value for key, value in (service.labels or {}).items() if key not in (HEADLESS_LABEL, _MANAGED_BY)}
    labels[_MANAGED_BY] = _MANAGER
    if service.headless:
        labels[HEADLESS_LABEL] = ""
    body = with_kind(ENDPOINTS, metadata={"name": name, "labels": labels, "annotations": annotations}, subsets=subsets)
    if (found := views[Endpoints].get(namespace, name)) is None:
        return Write("create", ENDPOINTS, namespace, body=body)
    if (
        _normalize_subsets(found.subsets) == _normalize_subsets(subsets)
        and (found.labels or {}) == labels
        and bool(found.over_capacity) == is_truncated
    ):
        state.verified = version
        return None
    body["metadata"] |= {"uid": found.uid, "resourceVersion": str(found.revision)}
    return Write("update", ENDPOINTS, namespace, name, body, uid=found.uid, revision=found.revision)


def _build_address(pods: ServicePods, pod: Pod) -> _Address | None:
    """The address of a pod in the Service's first family; None if the Endpoints must not list the pod."""
    service = pods.service
    ip = pod.address((service.families or ["IPv4"])[0])
    if not ip or (pod.deleted is not None and not service.publishes_not_ready):
        return None
    if (ports := pods.ports.of(pod)) == "[]" and not service.headless:
        return None
    return _Address(ip, pod.name, pod.uid, pod.node, dns_hostname(pod, service), ports, pod.is_ready)


def _listed_pods(found: Endpoints | None) -> set[str]:
    subsets = found.subsets or () if found else ()
    addresses = (each for subset in subsets for field in _ADDRESS_FIELDS for each in subset.get(field) or ())
    return {(each.get("targetRef") or {}).get("uid", "") for each in addresses}


def _build_subsets(state: _ServiceState) -> list[Object]:
    """One subset for each set of ports, in a stable order."""
    service = state.pods.service
    by_ports: dict[str, Object] = {}
    for each in sorted(state.listed.values()):
        address: Object = {"ip": each.ip, "targetRef": target_ref(service.namespace, each.name, each.uid)}
        if each.node:
            address["nodeName"] = each.node
        if each.hostname:
            address["hostname"] = each.hostname
        field = "addresses" if each.is_ready or service.publishes_not_ready else "notReadyAddresses"
        by_ports.setdefault(each.ports, {}).setdefault(field, []).append(address)
    return [by_ports[text] | ({"ports": json.loads(text)} if text != "[]" else {}) for text in sorted(by_ports)]


def _normalize_subsets(subsets: list[Object] | None) -> list[Object]:
    """Subsets in a comparable form. Empty port names are not stored, so they are ignored."""
    normal = []
    for subset in subsets or []:
        ports = [{key: value for key, value in port.items() if value != ""} for port in subset.get("ports") or []]
        normal.append(subset | {"ports": json.dumps(ports, sort_keys=True)})
    return sorted(normal, key=lambda subset: subset["ports"])


CONTROLLER = Controller(
    name="endpoint",
    account="endpoint-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(PODS, Pod, (SelectedBy(Service, "spec.selector", plain=True, fields=POD_FIELDS),), labels=True),
        Watch(ENDPOINTS, Endpoints, (Itself(),)),
        Watch(ENDPOINTS, Identity),
    ),
    writes=(Writes(ENDPOINTS, ("create", "delete", "get", "update")),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["endpoints/restricted"], "verbs": ["create"]},),
)
