"""Pure functions of APIServices, and of the Services that they name.

Source: kube-aggregator `pkg/controllers/status`.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from knarr.apiserver.crds import custom_kinds
from knarr.apiserver.discovery import GroupVersion
from knarr.kits import clock
from knarr.kits.objects import Object, condition, is_condition_true
from knarr.kits.text.timestamps import format_time

RESOURCE: Final = ("apiregistration.k8s.io", "v1", "apiservices")


class Availability(NamedTuple):
    """The status, reason and message of an APIService's Available condition."""

    available: bool
    reason: str
    message: str


LOCAL: Final = Availability(True, "Local", "Local APIServices are always available")
PASSED: Final = Availability(True, "Passed", "all checks passed")


def group_version(api_service: Object) -> GroupVersion:
    return api_service["spec"].get("group", ""), api_service["spec"]["version"]


def is_remote(api_service: Object) -> bool:
    return api_service["spec"].get("service") is not None


def is_available(api_service: Object) -> bool:
    return is_condition_true(api_service, "Available")


def with_availability(api_service: Object, availability: Availability) -> Object | None:
    """Return the APIService with its Available condition updated, or None if nothing would change."""
    old = condition(api_service, "Available")
    available, reason, message = availability
    if (old.get("status"), old.get("reason"), old.get("message")) == (str(available), reason, message):
        return None
    now = format_time(clock.now())
    conditions = (api_service.get("status") or {}).get("conditions") or []
    conditions = custom_kinds.with_condition(conditions, "Available", available, (reason, message), now)
    return api_service | {"status": {"conditions": conditions}}


def service_problem(reference: Object, service: Object | None, slices: Sequence[Object]) -> Availability | None:
    """Why an APIService's Service has no usable endpoint. `reference` is its `spec.service`."""
    named = f'service/{reference["name"]} in "{reference["namespace"]}"'
    if service is None:
        return Availability(False, "ServiceNotFound", f"{named} is not present")
    if service["spec"].get("type") != "ClusterIP":
        return None
    port = next((each for each in service["spec"].get("ports") or () if each["port"] == reference["port"]), None)
    if port is None:
        return Availability(False, "ServicePortError", f"{named} is not listening on port {reference['port']}")
    if not slices:
        return Availability(False, "EndpointsNotFound", f"cannot find endpointslices for {named}")
    name = port.get("name", "")
    if not any(_has_ready_endpoint(each, name) for each in slices):
        message = f'endpointslices for {named} have no addresses with port name "{name}"'
        return Availability(False, "MissingEndpoints", message)
    return None


def _has_ready_endpoint(endpoint_slice: Object, port_name: str) -> bool:
    ports, endpoints = endpoint_slice.get("ports") or (), endpoint_slice.get("endpoints") or ()
    has_port = any(each.get("name", "") == port_name and each.get("port") for each in ports)
    return has_port and any((each.get("conditions") or {}).get("ready") is not False for each in endpoints)
