"""Data types for ResourceClaims. Decides whether a pod may use a claim, and which devices a container gets. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from knarr.conventions.resource_claims import PodClaim, is_reserved_for, pod_claims
from knarr.kits.objects import controller_uid

from ..allocations import claimed_resources
from ..errors import ClaimError

if TYPE_CHECKING:
    from ...pods import v1


@dataclass(frozen=True)
class AllocatedDevice:
    """A device that the scheduler has chosen."""

    path: str  # DRIVER/POOL/NAME
    request: str
    share_id: str
    has_admin_access: bool

    @property
    def driver(self) -> str:
        return self.path.partition("/")[0]


@dataclass(frozen=True)
class PreparedDevice:
    """A device in a driver's response."""

    driver: str
    pool: str
    name: str
    share_id: str
    requests: list[str]  # empty if the device is for all requests
    cdi_devices: list[str]

    @property
    def resource_id(self) -> str:
        """The device's name in a pod's status."""
        return self.cdi_devices[0] if self.cdi_devices else f"{self.driver}/{self.pool}/{self.name}"


@dataclass
class Claim:
    """A ResourceClaim that its drivers may have prepared."""

    namespace: str
    name: str
    uid: str
    allocated: list[AllocatedDevice]
    pods: set[str] = field(default_factory=set)  # uids
    prepared: dict[str, list[PreparedDevice]] = field(default_factory=dict)  # by driver

    @property
    def drivers(self) -> set[str]:
        return {device.driver for device in self.allocated}

    def devices(self, request: str = "") -> list[PreparedDevice]:
        """The prepared devices of one request, or of all."""
        devices = (device for driver in sorted(self.prepared) for device in self.prepared[driver])
        return [each for each in devices if not request or not each.requests or request in each.requests]

    def exclusive_paths(self) -> set[str]:
        return {each.path for each in self.allocated if not each.share_id and not each.has_admin_access}


class ClaimUse(NamedTuple):
    """A container's reference to a claim."""

    entry: str  # the name in `spec.resourceClaims`, or "" for an extended resource
    claim: str | None  # None until the claim has been created
    request: str  # "" for all


def claim_uses(pod: v1.Pod, container: v1.Container) -> Iterator[ClaimUse]:
    names = {each.entry: each.name for each in pod_claims(pod)}
    for reference in (container.get("resources") or {}).get("claims") or ():
        if (entry := reference["name"]) in names:
            yield ClaimUse(entry, names[entry], reference.get("request", ""))
    for mapping in claimed_resources(pod):
        if mapping["containerName"] == container["name"]:
            yield ClaimUse("", names.get(""), mapping["requestName"])


def claim_for_pod(pod: v1.Pod, reference: PodClaim, stored: Mapping[str, Any]) -> Claim:
    """Convert a ResourceClaim. Raises ClaimError if the pod may not use it."""
    namespace = pod["metadata"]["namespace"]
    pod_name, pod_uid = pod["metadata"]["name"], pod["metadata"]["uid"]
    name, uid = stored["metadata"]["name"], stored["metadata"]["uid"]
    if reference.is_generated and controller_uid(stored) != pod_uid:
        raise ClaimError(
            f"ResourceClaim {namespace}/{name} was not created for Pod {namespace}/{pod_name} (Pod is not owner)"
        )
    if not is_reserved_for(stored, pod_uid):
        raise ClaimError(f"pod {pod_name} ({pod_uid}) is not allowed to use ResourceClaim {name} ({uid})")
    if (allocation := stored["status"].get("allocation")) is None:
        raise ClaimError(f"ResourceClaim {name}: not allocated")
    allocated = [
        AllocatedDevice(
            path=f"{result['driver']}/{result['pool']}/{result['device']}",
            request=result["request"],
            share_id=result.get("shareID") or "",
            has_admin_access=bool(result.get("adminAccess")),
        )
        for result in (allocation.get("devices") or {}).get("results") or ()
    ]
    return Claim(namespace, name, uid, allocated)


# The API frees the claims of a force-deleted pod while its containers still run. The checks below make the next pod
# wait until the old pod has released the devices.


def check_unchanged(wanted: Claim, held: Claim) -> None:
    """Raises ClaimError if the claim was replaced or allocated again since the node took it."""
    if held.uid != wanted.uid:
        raise ClaimError(
            f"old ResourceClaim with same name {held.name} and different UID {held.uid} still exists "
            "(previous pod force-deleted?!)"
        )
    if held.allocated != wanted.allocated:
        raise ClaimError(f"waiting for a terminating pod to release the earlier devices of ResourceClaim {held.name}")


def check_devices_are_free(wanted: Claim, others: Iterable[Claim]) -> None:
    """Raises ClaimError if another claim still has one of the devices."""
    paths = wanted.exclusive_paths()
    for other in others:
        if taken := paths & other.exclusive_paths():
            raise ClaimError(f"waiting for a terminating pod to release the device {min(taken)}")
