"""Mirrors the user-created Endpoints of a Service without a selector to EndpointSlices.

Proxies and DNS read only slices. Without the copy, a Service that leads out of the cluster through manually created
Endpoints would not work. There is one slice for each address family and set of ports, with at most 1,000 addresses.
Endpoints with the label `skip-mirror` are ignored, because their author also writes slices. Endpoints that are used for
leader election are ignored too.
Source: kubernetes `pkg/controller/endpointslicemirroring`.
"""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, ENDPOINTS, SERVICES
from knarr.controllers._plans import delete_object, with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Itself, NamedByLabel
from knarr.controllers.services._endpoints import MANAGED_BY_LABEL, SERVICE_NAME_LABEL, TRIGGER_TIME, Service, ports_key
from knarr.network.values import parse_address

MANAGER: Final = "endpointslicemirroring-controller.k8s.io"
_SKIP: Final = "endpointslice.kubernetes.io/skip-mirror"
_LEADER: Final = "control-plane.alpha.kubernetes.io/leader"
_NOT_COPIED: Final = (
    TRIGGER_TIME,
    "kubectl.kubernetes.io/last-applied-configuration",
)
_ADDRESSES_MAX: Final = 1000


class Endpoints(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    subsets: Annotated[list[dict[str, Any]] | None, "subsets"]


class Slice(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    family: Annotated[str | None, "addressType"]
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]
    ports: Annotated[list[dict[str, Any]] | None, "ports"]


class _DesiredSlice(NamedTuple):
    family: str
    ports: list[Object]
    endpoints: dict[str, Object]  # by address


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Mirror the Endpoints with the key `namespace/name` to EndpointSlices."""
    plan = Plan()
    namespace, name = split(key)
    service = views[Service].get(namespace, name)
    # Each change of a pod wakes a Service with a selector, so its large Endpoints are not even read.
    source = views[Endpoints].get(namespace, name) if service is not None and not service.selector else None
    selector = {"matchLabels": {SERVICE_NAME_LABEL: name, MANAGED_BY_LABEL: MANAGER}}
    slices = [row for row in views[Slice].selected(selector, namespace) if row.deleted is None]
    if source is None or not _should_mirror(source):
        plan.writes += [delete_object(ENDPOINT_SLICES, row) for row in slices]
        return plan
    if source.deleted is not None:
        return plan
    groups, skipped = _desired_slices(source.subsets or [])
    new: list[_DesiredSlice] = []
    by_ports = {(row.family, ports_key(row.ports)): row for row in reversed(slices)}
    unused: dict[str | None, dict[str, Slice]] = {}
    for each in reversed(slices):
        unused.setdefault(each.family, {})[each.name] = each
    for group in groups:
        row = by_ports.pop((group.family, ports_key(group.ports)), None)
        if row is None:
            new.append(group)
            continue
        del unused[row.family][row.name]
        if not _is_up_to_date(row, source, group):
            plan.writes.append(_update_slice(row, source, group))
    for group in new:
        # Reuse a slice that is no longer wanted, so that watchers see one change and no gap. The slice must have the
        # same address family, because that field is immutable.
        if spare := unused.get(group.family):
            plan.writes.append(_update_slice(spare.popitem()[1], source, group))
            continue
        body = _slice_body(source, group)
        body["metadata"]["generateName"] = f"{name}-"
        plan.writes.append(Write("create", ENDPOINT_SLICES, namespace, body=body))
    plan.writes += [delete_object(ENDPOINT_SLICES, row) for rows in unused.values() for row in reversed(rows.values())]
    if skipped and plan.writes:
        text = f"A max of {_ADDRESSES_MAX} addresses can be mirrored to EndpointSlices per Endpoints subset."
        regarding = reference(ENDPOINTS, namespace, name, source.uid)
        plan.events.append(
            Event(regarding, "TooManyAddressesToMirror", f"{text} {skipped} addresses were skipped", "Warning")
        )
    return plan


def _should_mirror(source: Endpoints) -> bool:
    return (source.labels or {}).get(_SKIP) != "true" and _LEADER not in (source.annotations or {})


def _desired_slices(subsets: Iterable[Object]) -> tuple[list[_DesiredSlice], int]:
    """The desired slices, and the number of addresses over the limit. Subsets with the same ports are combined."""
    groups: dict[tuple[str, str], _DesiredSlice] = {}
    skipped = 0
    for subset in subsets:
        ports = [_slice_port(port) for port in subset.get("ports") or []]
        ports.sort(key=lambda port: json.dumps(port, sort_keys=True))
        ports_text = json.dumps(ports, sort_keys=True)
        for field, ready in (("addresses", True), ("notReadyAddresses", False)):
            for address in subset.get(field) or []:
                ip = parse_address(address["ip"])
                family = f"IPv{ip.version}"
                group = groups.setdefault((family, ports_text), _DesiredSlice(family, ports, {}))
                if len(group.endpoints) >= _ADDRESSES_MAX and str(ip) not in group.endpoints:
                    skipped += 1
                    continue
                group.endpoints.setdefault(str(ip), _build_endpoint(str(ip), address, ready))
    return [groups[key] for key in sorted(groups)], skipped


def _slice_port(port: Object) -> Object:
    converted: Object = {
        "name": port.get("name") or "",
        "port": port["port"],
        "protocol": port.get("protocol") or "TCP",
    }
    if port.get("appProtocol"):
        converted["appProtocol"] = port["appProtocol"]
    return converted


def _build_endpoint(ip: str, address: Object, ready: bool) -> Object:
    kept = {key: address[key] for key in ("hostname", "nodeName", "targetRef") if address.get(key)}
    return {"addresses": [ip], "conditions": {"ready": ready}, **kept}


def _slice_labels(source: Endpoints) -> dict[str, str]:
    return {**(source.labels or {}), SERVICE_NAME_LABEL: source.name, MANAGED_BY_LABEL: MANAGER}


def _slice_annotations(source: Endpoints) -> dict[str, str]:
    return {key: value for key, value in (source.annotations or {}).items() if key not in _NOT_COPIED}


def _is_up_to_date(row: Slice, source: Endpoints, group: _DesiredSlice) -> bool:
    """Whether the slice is up to date; the order of endpoints does not matter."""

    def canonical(endpoints: Iterable[Object]) -> list[str]:
        return sorted(json.dumps(endpoint, sort_keys=True) for endpoint in endpoints)

    return (
        (row.labels or {}) == _slice_labels(source)
        and (row.annotations or {}) == _slice_annotations(source)
        and any(owner.get("uid") == source.uid for owner in row.owners or [])
        and canonical(row.endpoints or []) == canonical(group.endpoints.values())
    )


def _slice_body(source: Endpoints, group: _DesiredSlice) -> Object:
    metadata: Object = {
        "labels": _slice_labels(source),
        "ownerReferences": [controller_reference(ENDPOINTS, source.name, source.uid)],
    }
    if annotations := _slice_annotations(source):
        metadata["annotations"] = annotations
    return with_kind(
        ENDPOINT_SLICES,
        metadata=metadata,
        addressType=group.family,
        endpoints=list(group.endpoints.values()),
        ports=group.ports,
    )


def _update_slice(row: Slice, source: Endpoints, group: _DesiredSlice) -> Write:
    body = _slice_body(source, group)
    body["metadata"] |= {"name": row.name, "uid": row.uid, "resourceVersion": str(row.revision)}
    return Write("update", ENDPOINT_SLICES, row.namespace, row.name, body, uid=row.uid, revision=row.revision)


CONTROLLER = Controller(
    name="endpointslice-mirroring",
    account="endpointslicemirroring-controller",
    watches=(
        Watch(ENDPOINTS, Endpoints, (Itself(),)),
        Watch(SERVICES, Service, (Itself(),)),
        Watch(ENDPOINT_SLICES, Slice, (NamedByLabel(SERVICE_NAME_LABEL),), labels=True),
    ),
    writes=(Writes(ENDPOINT_SLICES, ("create", "delete", "update")),),
    reconcile=reconcile,
    extra_rules=(
        {"apiGroups": [""], "resources": ["services/finalizers"], "verbs": ["update"]},
        {"apiGroups": [""], "resources": ["endpoints/finalizers"], "verbs": ["update"]},
    ),
)
