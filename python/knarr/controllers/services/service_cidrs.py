"""ServiceCIDR: marks new ranges as Ready, and delays the deletion of a range until no Service needs it any more.

Source: kubernetes `pkg/controller/servicecidrs/servicecidrs_controller.go`.
"""

from datetime import datetime
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import IP_ADDRESSES, SERVICE_CIDRS
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time, time_or_none

FINALIZER: Final = "networking.k8s.io/service-cidr-finalizer"
_GRACE_SECONDS: Final = 10.0  # Allocations in progress get this long to finish before a range is removed.
_READY: Final = "Kubernetes Service CIDR is ready"
_IN_USE_MESSAGE: Final = (
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR"
)


class ServiceCidr(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    cidrs: Annotated[list[str] | None, "spec.cidrs"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the Ready condition and the finalizer of the ServiceCIDR with the key `/name`."""
    plan = Plan()
    found = views[ServiceCidr].get("", split(key)[1])
    if found is None:
        return plan
    if found.deleted is None:
        if FINALIZER not in (found.finalizers or ()):
            plan.writes.append(_set_finalizers(found, [FINALIZER], patch_type="strategic"))
        _set_ready_condition(plan, found, "True", "", _READY, now)
    elif _has_dependent_addresses(views, found):
        _set_ready_condition(plan, found, "False", "Terminating", _IN_USE_MESSAGE, now)
    elif FINALIZER in (found.finalizers or ()):
        since = time_or_none(found.deleted) or now
        left = _GRACE_SECONDS - (now - since).total_seconds()
        if left > 0:
            # This condition stops further allocations from the range.
            _set_ready_condition(plan, found, "False", "Terminating", "", now)
            plan.requeue_after = left
            return plan
        kept = [one for one in found.finalizers or () if one != FINALIZER]
        plan.writes.append(_set_finalizers(found, kept or None, revision=found.revision))
    return plan


def _set_finalizers(found: ServiceCidr, finalizers: list[str] | None, **more: Any) -> Write:
    body = {"metadata": {"finalizers": finalizers}}
    return Write("patch", SERVICE_CIDRS, "", found.name, body, uid=found.uid, missing_ok=True, **more)


def _set_ready_condition(plan: Plan, found: ServiceCidr, status: str, reason: str, message: str, now: datetime) -> None:
    before = find_condition(found.conditions, "Ready")
    if before is not None and (before["status"], before.get("reason", "")) == (status, reason):
        return
    new: Object = {"type": "Ready", "status": status, "reason": reason, "message": message}
    others = [one for one in found.conditions or () if one["type"] != "Ready"]
    body = {"status": {"conditions": [*others, new | {"lastTransitionTime": format_time(now)}]}}
    plan.writes.append(patch_status(SERVICE_CIDRS, found, body, group=1, missing_ok=True))


def _has_dependent_addresses(views: Views, found: ServiceCidr) -> bool:
    """Whether any allocated address is covered only by this ServiceCIDR."""
    ranges = _networks(found)
    others = [network for one in views[ServiceCidr].all() if one.uid != found.uid for network in _networks(one)]
    if all(any(_contains(other, network) for other in others) for network in ranges):
        return False
    addresses = (ip_address(one.name) for one in views[Identity].all())
    return any(
        any(address in network for network in ranges) and not any(address in other for other in others)
        for address in addresses
    )


def _networks(found: ServiceCidr) -> list[IPv4Network | IPv6Network]:
    return [ip_network(cidr, strict=False) for cidr in found.cidrs or ()]


def _contains(outer: IPv4Network | IPv6Network, inner: IPv4Network | IPv6Network) -> bool:
    return outer.version == inner.version and outer.prefixlen <= inner.prefixlen and inner.network_address in outer


CONTROLLER = Controller(
    name="service-cidr",
    account="service-cidrs-controller",
    watches=(
        # Wake all ranges, because a new range may cover the addresses that block the deletion of another range.
        Watch(SERVICE_CIDRS, ServiceCidr, (Itself(), Every(ServiceCidr, fields=("spec.cidrs",)))),
        Watch(IP_ADDRESSES, Identity, (Every(ServiceCidr),)),
    ),
    writes=(Writes(SERVICE_CIDRS, ("patch",)), Writes(SERVICE_CIDRS, ("patch",), "status", ("status",))),
    reconcile=reconcile,
)
