"""Whether a pod could run on a given node. It covers the common rules of the scheduler, but not those between pods,
such as anti-affinity. `knarr plan` runs the scheduler itself."""

from collections import Counter
from collections.abc import Iterable, Sequence

from knarr.client.protocol import Client, Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.kits.objects import at, has_ended, labels_of, name_of, namespace_of
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value
from knarr.kits.text.wording import format_quantity
from knarr.pods import Placement, host_ports, pod_total


def allows(node: Object, pod: Object) -> bool:
    """Whether the pod selects the node, and tolerates its taints."""
    placement = Placement(pod["spec"])
    is_tolerated = placement.tolerates(node["spec"].get("taints"), "NoSchedule", "NoExecute")
    return is_tolerated and placement.selects(name_of(node), labels_of(node))


def reaches(node: Object, volume: Object) -> bool:
    """Whether a PersistentVolume can be mounted on the node."""
    if not (required := at(volume, "spec", "nodeAffinity", "required")):
        return True
    spec = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}
    return Placement(spec).selects(name_of(node), labels_of(node))


def shortage(node: Object, present: Iterable[Object], arriving: Sequence[Object]) -> str:
    """What the node lacks for the `arriving` pods, such as "memory (2Gi needed, 1Gi free)"; "" if they fit.

    present: the node's pods. Those that every arriving pod may preempt do not count.
    """
    if not arriving:
        return ""
    staying = [pod for pod in present if not all(_may_preempt(each, pod) for each in arriving)]
    used = _requests(staying)
    allocatable = at(node, "status", "allocatable")
    for name, needed in _requests(arriving).items() if allocatable else ():
        amount = resource_amount(allocatable, name)
        free = max((milli_value(amount) if name == "cpu" else whole_value(amount)) - used[name], 0)
        if needed > free:
            return f"{name} ({format_quantity(name, needed)} needed, {format_quantity(name, free)} free)"
    taken = [port for pod in staying for port in host_ports(pod["spec"])]
    for address, protocol, number in (port for pod in arriving for port in host_ports(pod["spec"])):
        if any(
            (other[1], other[2]) == (protocol, number) and (not address or other[0] in ("", address)) for other in taken
        ):
            return f"the host port {number}/{protocol}"
    return ""


async def pods_on(client: Client, node: str) -> list[Object]:
    """The pods that use a node's resources. Raises ApiError."""
    listed = await client.list(PODS, field_selector=f"spec.nodeName={node}")
    return [pod for pod in listed["items"] if not has_ended(pod)]


async def volumes_of(client: Client, pod: Object) -> dict[str, Object]:
    """The PersistentVolumes that a pod's successor would mount, by NAMESPACE/CLAIM. Raises ApiError."""
    volumes = {}
    for source in filter(None, (each.get("persistentVolumeClaim") for each in pod["spec"].get("volumes") or ())):
        claim = await client.get(PERSISTENT_VOLUME_CLAIMS, source["claimName"], namespace_of(pod))
        if name := claim["spec"].get("volumeName"):
            volumes[f"{namespace_of(pod)}/{name_of(claim)}"] = await client.get(PERSISTENT_VOLUMES, name)
    return volumes


def _may_preempt(pod: Object, other: Object) -> bool:
    is_higher: bool = (pod["spec"].get("priority") or 0) > (other["spec"].get("priority") or 0)
    return is_higher and pod["spec"].get("preemptionPolicy") != "Never"


def _requests(pods: Sequence[Object]) -> Counter[str]:
    total = Counter(pods=len(pods))
    for pod in pods:
        total.update(pod_total(pod["spec"], "requests"))
    return total
