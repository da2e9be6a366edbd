"""Creates an IPAddress object for the address of each Service, as Kubernetes does.

The objects are only informative: the API server allocates addresses itself when it writes a Service
(rust/knarr-kinds/src/service/allocation.rs). Source: kubernetes `pkg/registry/core/service/ipallocator/ipallocator.go`.
"""

from __future__ import annotations

from datetime import datetime
from ipaddress import ip_address
from typing import Annotated, Any, Final

from knarr.client.resources import IP_ADDRESSES, SERVICES
from knarr.controllers._plans import with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByField

_FAMILY: Final = "ipaddress.kubernetes.io/ip-family"
_MANAGED_BY: Final = "ipaddress.kubernetes.io/managed-by"
_MANAGER: Final = "ipallocator.k8s.io"


class Service(ObjectRow):
    address: Annotated[str | None, "spec.clusterIP"]


class Address(ObjectRow):
    manager: Annotated[str | None, "metadata.labels['ipaddress.kubernetes.io/managed-by']"]
    parent: Annotated[dict[str, Any] | None, "spec.parentRef"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the IPAddress of a clusterIP. The key is `/` and that address, which may be "None"."""
    plan, address = Plan(), split(key)[1]
    found = views[Address].get("", address)
    holder = next(iter(views[Service].with_field("spec.clusterIP", address)), None) if _is_address(address) else None
    parent = {"resource": "services", "namespace": holder.namespace, "name": holder.name} if holder else None
    if found is not None and found.manager == _MANAGER and _without_empty_fields(found.parent) != parent:
        plan.writes.append(Write("delete", IP_ADDRESSES, name=address, uid=found.uid, missing_ok=True))
        found = None
    if parent is not None and found is None:
        labels = {_FAMILY: f"IPv{ip_address(address).version}", _MANAGED_BY: _MANAGER}
        body = with_kind(IP_ADDRESSES, metadata={"name": address, "labels": labels}, spec={"parentRef": parent})
        plan.writes.append(Write("create", IP_ADDRESSES, body=body, group=1, exists_ok=True))
    return plan


def _without_empty_fields(parent: dict[str, Any] | None) -> dict[str, Any]:
    return {key: value for key, value in (parent or {}).items() if value}


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


CONTROLLER = Controller(
    name="ip-addresses",
    account="ip-address-controller",
    watches=(
        Watch(SERVICES, Service, (NamedByField("spec.clusterIP"),), indexes=("spec.clusterIP",)),
        Watch(IP_ADDRESSES, Address, (Itself(),)),
    ),
    writes=(Writes(IP_ADDRESSES, ("create", "delete")),),
    reconcile=reconcile,
)
