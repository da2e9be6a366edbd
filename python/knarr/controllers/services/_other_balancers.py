"""Keeps knarr's load balancer from fighting another one over the status of a Service.

    another controller wrote addresses                   -->  they stay
    another controller keeps removing knarr's addresses  -->  knarr sets a condition, and retries after a pause
    another controller keeps writing node addresses      -->  knarr retries after a pause
    knarr's load balancer is disabled                    -->  knarr removes its own addresses

MetalLB, for example, keeps removing all addresses while it has no pool or its pool is full.
"""

from collections.abc import Callable
from datetime import datetime
from typing import Annotated, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import ObjectRow, Views
from knarr.controllers.runtime.host_settings import host_settings
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.services._balancer_nodes import current_nodes
from knarr.kits.text.timestamps import format_time, parse_time
from knarr.network.balancer_status import CONFLICT_CONDITION, RECORD_CONDITION, is_foreign, matches_record

_ATTEMPTS_MAX: Final = 3
_PAUSE_SECONDS: Final = 300.0

Reconcile = Callable[[Views, str, datetime], Plan]


class BalancerStatus(ObjectRow):
    type: Annotated[str | None, "spec.type"]
    balancer: Annotated[str | None, "spec.loadBalancerClass"]
    managers: Annotated[list[Object] | None, "metadata.managedFields"]
    ingress: Annotated[list[Object] | None, "status.loadBalancer.ingress"]
    conditions: Annotated[list[Object] | None, "status.conditions"]


def unless_replaced(balance: Reconcile, views: Views, key: str, now: datetime) -> Plan:
    """The plan of `balance`, unless another load balancer is in charge of the Service."""
    service, is_off = views[BalancerStatus].get(*split(key)), "load-balancer" in host_settings(views).disable
    # For each Service, the times at which knarr had to restore its addresses. The list is reset whenever knarr updates
    # addresses that nobody else has changed.
    attempts: dict[str, list[datetime]] = views.memory.setdefault("attempts", {})
    conditions = service.conditions or [] if service else []
    conflict = next((each for each in conditions if each["type"] == CONFLICT_CONDITION), None)
    is_balancer = service is not None and service.type == "LoadBalancer" and not service.balancer
    if service is not None and conflict is not None:
        attempts.pop(key, None)
        left = _PAUSE_SECONDS - (now - parse_time(conflict["lastTransitionTime"])).total_seconds()
        if is_balancer and not is_off and not service.ingress and left > 0:
            return Plan(requeue_after=left)
        return _status_plan(service, conditions=[each for each in conditions if each is not conflict] or None)
    if service is None or not is_balancer:
        attempts.pop(key, None)
        return Plan() if is_off else balance(views, key, now)
    if is_foreign(service.ingress, conditions, service.managers, lambda: current_nodes(views).own_addresses):
        return Plan()
    has_own_addresses = bool(service.ingress) and matches_record(service.ingress, conditions)
    recent = [each for each in attempts.get(key, ()) if (now - each).total_seconds() < _PAUSE_SECONDS]
    if len(recent) >= _ATTEMPTS_MAX and not has_own_addresses:
        if service.ingress:
            return Plan(requeue_after=_PAUSE_SECONDS)
        if not is_off:
            return _status_plan(service, conditions=[*conditions, _conflict_condition(now)])

    def count_attempt(error: ApiError | None) -> None:
        if error is None:
            attempts[key] = [] if has_own_addresses else [*recent, now]
        if executed is not None:
            executed(error)

    plan = _withdrawal(service) if is_off else balance(views, key, now)
    executed = plan.executed
    if any(
        write.subresource == "status" and (service.ingress or _gives_addresses(write.body)) for write in plan.writes
    ):
        plan.executed = count_attempt
    return plan


def _withdrawal(service: BalancerStatus) -> Plan:
    """Remove knarr's addresses, and the condition that records them."""
    conditions = service.conditions or []
    others = [each for each in conditions if each["type"] != RECORD_CONDITION]
    if not service.ingress and others == conditions:
        return Plan()
    return _status_plan(service, loadBalancer={"ingress": None}, conditions=others or None)


def _gives_addresses(patch: Object) -> bool:
    return bool(patch["status"]["loadBalancer"]["ingress"])


def _conflict_condition(now: datetime) -> Object:
    return {
        "type": CONFLICT_CONDITION,
        "status": "True",
        "reason": "AddressesRemoved",
        "message": "Another controller keeps removing the addresses of the built-in load balancer",
        "lastTransitionTime": format_time(now),
    }


def _status_plan(service: BalancerStatus, **status: object) -> Plan:
    return Plan([patch_status(SERVICES, service, {"status": status}, revision=service.revision)])
