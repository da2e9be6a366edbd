"""Creates an IPAddress object for each address of a Service, as Kubernetes does.

The objects are only informative: the API server allocates addresses itself when it writes a Service
(rust/knarr-kinds/src/service/allocation.rs). Source: kubernetes `pkg/registry/core/service/ipallocator/ipallocator.go`.
"""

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
_PARENT_NAME: Final = "spec.parentRef.name"
_MANAGER: Final = "ipallocator.k8s.io"


class Service(ObjectRow):
    address: Annotated[str | None, "spec.clusterIP"]
    addresses: Annotated[list[str] | None, "spec.clusterIPs"]


class Address(ObjectRow):
    manager: Annotated[str | None, "metadata.labels['ipaddress.kubernetes.io/managed-by']"]
    parent: Annotated[dict[str, Any] | None, "spec.parentRef"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync IPAddresses. The key is either `/ADDRESS` (`/None` for a headless Service) or a Service's key.

    A view cannot index the items of a list, so it cannot find a Service by the Service's second address. That address
    is synced under the Service's key instead, and `views.memory` maps the address to the Service.
    """
    plan = Plan()
    namespace, name = split(key)
    if not namespace:
        _sync(views, plan, name)
        return plan
    service = views[Service].get(namespace, name)
    current = (service.addresses or [])[1:] if service else []
    views.memory.update(dict.fromkeys(current, (namespace, name)))
    named = views[Address].with_field(_PARENT_NAME, name)
    former = [each.name for each in named if (each.parent or {}).get("namespace") == namespace]
    for address in dict.fromkeys((*current, *former)):
        if service is None or address != service.address:
            _sync(views, plan, address)
    return plan


def _find_holder(views: Views, address: str, found: Address | None) -> Service | None:
    if holder := next(iter(views[Service].with_field("spec.clusterIP", address)), None):
        return holder
    parent = (found.parent if found else None) or {}
    for namespace, name in filter(None, (views.memory.get(address), (parent.get("namespace"), parent.get("name")))):
        service = views[Service].get(namespace or "", name or "")
        if service is not None and address in (service.addresses or ()):
            return service
    views.memory.pop(address, None)
    return None


def _sync(views: Views, plan: Plan, address: str) -> None:
    found = views[Address].get("", address)
    holder = _find_holder(views, address, found) if _is_address(address) else None
    parent = {"resource": "services", "namespace": holder.namespace, "name": holder.name} if holder else None
    if found is not None and found.manager == _MANAGER and _without_empty_fields(found.parent) != parent:
        plan.writes.append(Write("delete", IP_ADDRESSES, name=address, uid=found.uid, missing_ok=True))
        found = None
    if parent is not None and found is None:
        labels = {_FAMILY: f"IPv{ip_address(address).version}", _MANAGED_BY: _MANAGER}
        body = with_kind(IP_ADDRESSES, metadata={"name": address, "labels": labels}, spec={"parentRef": parent})
        plan.writes.append(Write("create", IP_ADDRESSES, body=body, group=1, exists_ok=True))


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
        Watch(
            SERVICES,
            Service,
            (NamedByField("spec.clusterIP"), Itself(fields=("spec.clusterIPs",))),
            indexes=("spec.clusterIP",),
        ),
        Watch(IP_ADDRESSES, Address, (Itself(),), indexes=(_PARENT_NAME,)),
    ),
    writes=(Writes(IP_ADDRESSES, ("create", "delete")),),
    reconcile=reconcile,
)
