"""What knarr's load balancer has given a Service, and whether it or another controller is in charge.

The load balancer keeps a record in a condition, because the owner of a Service cannot write its status:

    Its ports on the nodes: TCP/80, TCP/443. Checksum of its addresses: 5d41402a

The ports stay in the record even while the Service has no address. The checksum tells knarr's addresses from another
controller's. A Service that 0.4 or an earlier release has stored has no record.

A condition has no custom fields, and any annotation could be forged. So the values are in fixed places of the
condition's message: a value follows the last colon, and ports are PROTOCOL/NUMBER anywhere. Readers ignore the other
words.
"""

import re
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from knarr.kits.objects import Object, find_condition
from knarr.kits.text.timestamps import format_time

RECORD_CONDITION: Final = "knarr.dev/LoadBalancer"
CONFLICT_CONDITION: Final = "knarr.dev/LoadBalancerConflict"
"""The condition of a Service whose addresses another controller keeps removing."""
EXCLUDED_LABEL: Final = "node.kubernetes.io/exclude-from-external-load-balancers"
_OWN_MANAGER: Final = "knarr-controllers"
_PORT: Final = re.compile(r"(TCP|UDP|SCTP)/([0-9]{1,5})")
_VALUES: Final = re.compile(r": ([^\s,]+(?:, [^\s,]+)*)\Z")

Port = tuple[str, int]
"""The protocol in upper case, and the number."""
Entries = Sequence[Object] | None


def listed_in(condition: Mapping[str, Any] | None) -> list[str]:
    """The values at the end of a condition's message, as in `Any words: a, b`. Empty if the message has no list."""
    found = _VALUES.search((condition or {}).get("message", ""))
    return found[1].split(", ") if found else []


def new_record(conditions: Entries, ports: Iterable[Port], addresses: Iterable[str], now: datetime) -> Object:
    """Build the condition that records these ports and addresses. `conditions` are the Service's current ones."""
    listed = ", ".join(f"{protocol}/{number}" for protocol, number in sorted(ports)) or "none"
    return {
        "type": RECORD_CONDITION,
        "status": "True",
        "reason": "BuiltIn",
        "message": f"Its ports on the nodes: {listed}. Checksum of its addresses: {_checksum(addresses)}",
        "lastTransitionTime": _record(conditions).get("lastTransitionTime") or format_time(now),
    }


def recorded_ports(conditions: Entries) -> set[Port]:
    return {(protocol, int(number)) for protocol, number in _PORT.findall(_record(conditions).get("message", ""))}


def matches_record(ingress: Entries, conditions: Entries) -> bool:
    """Whether the record was written together with these addresses."""
    checksum = _checksum(each.get("ip", "") for each in ingress or ())
    return listed_in(_record(conditions)) == [checksum]


def is_foreign(
    ingress: Entries, conditions: Entries, managed_fields: Entries, own_addresses: Callable[[], Collection[str]]
) -> bool:
    """Whether another controller wrote these addresses.

    `own_addresses` returns the addresses of the nodes and the pool.
    """
    if not ingress:
        return False
    if not ingress[0].get("ports"):  # knarr always lists the ports.
        return True
    if matches_record(ingress, conditions):
        return False
    own = own_addresses()
    if any(each.get("ip") in own for each in ingress):  # An earlier release of knarr wrote these addresses.
        return False
    if _record(conditions):
        return True
    # There is no record, so only an earlier release of knarr has seen this Service. The nodes' addresses may have
    # changed since then, for example in a restore. So only the field managers show whether knarr or kube-vip wrote the
    # addresses. A user can forge the managers, but would gain no more than by creating a new Service.
    return _OWN_MANAGER not in status_managers(managed_fields)


def status_managers(managed_fields: Entries) -> list[str]:
    """The names of the controllers that wrote the addresses. The owner of the Service can forge them."""
    managers = []
    for entry in managed_fields or ():
        match entry:
            case {"manager": str(name), "fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": _}}}}:
                managers.append(name)
    return managers


def _record(conditions: Entries) -> Mapping[str, Any]:
    return find_condition(conditions, RECORD_CONDITION) or {}


def _checksum(addresses: Iterable[str]) -> str:
    return f"{zlib.crc32(','.join(addresses).encode()):08x}"
