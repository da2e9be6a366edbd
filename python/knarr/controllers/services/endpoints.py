"""Endpoints: the older form of EndpointSlice, with one object per Service and at most 1,000 addresses.

Source: kubernetes `pkg/controller/endpoint/endpoints_controller.go`, `pkg/api/v1/endpoints/util.go`.
"""

import json
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINTS, PODS, SERVICES
from knarr.controllers._plans import with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself, SelectedBy
from knarr.controllers.services._endpoints import (
    HEADLESS_LABEL,
    POD_FIELDS,
    Pod,
    PortEncoder,
    Service,
    dns_hostname,
    endpoint_pods,
    target_ref,
    trigger_time_annotation,
)

_MANAGED_BY: Final = "endpoints.kubernetes.io/managed-by"
_MANAGER: Final = "endpoint-controller"
_OVER_CAPACITY: Final = "endpoints.kubernetes.io/over-capacity"
_ADDRESSES_MAX: Final = 1000


class Endpoints(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    over_capacity: Annotated[str | None, "metadata.annotations['endpoints.kubernetes.io/over-capacity']"]
    subsets: Annotated[list[dict[str, Any]] | None, "subsets"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the Endpoints of the Service with the key `namespace/name`."""
    plan = Plan()
    namespace, name = split(key)
    service = views[Service].get(namespace, name)
    found = views[Endpoints].get(namespace, name)
    if service is None:
        # Delete only Endpoints with this controller's label, not those of leader elections or operators.
        if found is not None and (found.labels or {}).get(_MANAGED_BY) == _MANAGER:
            plan.writes.append(Write("delete", ENDPOINTS, namespace, name, uid=found.uid, missing_ok=True))
        return plan
    if not service.selector or service.type == "ExternalName" or service.deleted is not None:
        return plan
    subsets, annotations = _build_subsets(views, service)
    labels = {key: value for key, value in (service.labels or {}).items() if key not in (HEADLESS_LABEL, _MANAGED_BY)}
    labels[_MANAGED_BY] = _MANAGER
    if service.headless:
        labels[HEADLESS_LABEL] = ""
    body = with_kind(ENDPOINTS, metadata={"name": name, "labels": labels, "annotations": annotations}, subsets=subsets)
    if found is None:
        plan.writes.append(Write("create", ENDPOINTS, namespace, body=body))
    elif (
        _normalize_subsets(found.subsets) != _normalize_subsets(subsets)
        or (found.labels or {}) != labels
        or bool(found.over_capacity) != (_OVER_CAPACITY in annotations)
    ):
        body["metadata"] |= {"uid": found.uid, "resourceVersion": str(found.revision)}
        plan.writes.append(Write("update", ENDPOINTS, namespace, name, body, uid=found.uid, revision=found.revision))
    return plan


def _build_subsets(views: Views, service: Service) -> tuple[list[Object], Object]:
    """Returns one subset for each set of ports, in a stable order, and the object's annotations."""
    family = (service.families or ["IPv4"])[0]
    groups: dict[str, tuple[list[Object], list[Object]]] = {}
    pods = [pod for pod in endpoint_pods(views, service, terminating=False) if pod.address(family)]
    pods.sort(key=lambda pod: (not pod.is_ready, pod.name))
    port_encoder = PortEncoder(service)
    for pod in pods[:_ADDRESSES_MAX]:
        ports_text = port_encoder.of(pod)
        if ports_text == "[]" and not service.headless:
            continue
        address: Object = {"ip": pod.address(family), "targetRef": target_ref(pod)}
        if pod.node:
            address["nodeName"] = pod.node
        if dns_hostname(pod, service):
            address["hostname"] = dns_hostname(pod, service)
        ready, not_ready = groups.setdefault(ports_text, ([], []))
        if pod.is_ready or service.publishes_not_ready:
            ready.append(address)
        else:
            not_ready.append(address)
    subsets: list[Object] = []
    for ports_text, (ready, not_ready) in sorted(groups.items()):
        subset: Object = {}
        if ready:
            subset["addresses"] = sorted(ready, key=lambda a: str(a["ip"]))
        if not_ready:
            subset["notReadyAddresses"] = sorted(not_ready, key=lambda a: str(a["ip"]))
        ports = json.loads(ports_text)
        if ports:
            subset["ports"] = ports
        subsets.append(subset)
    truncated = {_OVER_CAPACITY: "truncated"} if len(pods) > _ADDRESSES_MAX else {}
    return subsets, trigger_time_annotation(service, pods) | truncated


def _normalize_subsets(subsets: list[Object] | None) -> list[str]:
    """Subsets in a comparable form. Empty port names are not stored, so they are ignored."""
    normal = []
    for subset in subsets or []:
        ports = [{key: value for key, value in port.items() if value != ""} for port in subset.get("ports") or []]
        normal.append(json.dumps({**subset, "ports": ports}, sort_keys=True))
    return sorted(normal)


CONTROLLER = Controller(
    name="endpoint",
    account="endpoint-controller",
    watches=(
        Watch(SERVICES, Service, (Itself(),)),
        Watch(PODS, Pod, (SelectedBy(Service, "spec.selector", plain=True, fields=POD_FIELDS),), labels=True),
        Watch(ENDPOINTS, Endpoints, (Itself(),)),
    ),
    writes=(Writes(ENDPOINTS, ("create", "delete", "get", "update")),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["endpoints/restricted"], "verbs": ["create"]},),
)
