"""Tells whether knarr's load balancer or another controller is in charge of a Service's addresses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from knarr.kits.objects import Object

CONFLICT_CONDITION: Final = "knarr.dev/LoadBalancerConflict"
"""The condition of a Service whose addresses another controller keeps removing."""
_OWN_MANAGER: Final = "knarr-controllers"


def other_writer(ingress: Sequence[Object] | None, managed_fields: Sequence[Object] | None) -> str:
    """The name of the controller that wrote these addresses; "" if it was knarr, or there are none."""
    if not ingress:
        return ""
    managers = []
    for entry in managed_fields or ():
        match entry:
            case {"fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": _}}}}:
                managers.append(str(entry.get("manager") or "unknown"))
    if managers:
        return "" if _OWN_MANAGER in managers else managers[0]
    return "" if ingress[0].get("ports") else "unknown"  # knarr always lists the ports.
