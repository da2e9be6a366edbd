"""Data types for device allocations, and functions that apply allocations to a container's spec. Pure."""

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from knarr.kits.text.quantity import resource_amount, whole_value

from ..pods.resources import init_and_main_containers, is_sidecar
from ..runtime import ContainerSpec, Device, Mount

if TYPE_CHECKING:
    from ..pods import v1

HEALTH_FIELD: Final = "allocatedResourcesStatus"
ANNOTATION = "knarr.dev/devices"
"""An annotation of containers in the runtime: their device ids by resource, in JSON. Pods cannot set it."""


@dataclass(frozen=True)
class DeviceState:
    is_healthy: bool
    numa_nodes: tuple[int, ...] = ()


@dataclass(frozen=True)
class ContainerEdits:
    """A plugin's response to Allocate."""

    env: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    mounts: tuple[Mount, ...] = ()
    devices: tuple[Device, ...] = ()
    cdi_devices: tuple[str, ...] = ()
    needs_pre_start: bool = False


@dataclass(frozen=True)
class Allocation:
    """The devices of one resource in one container."""

    ids: tuple[str, ...]
    edits: ContainerEdits | None = None  # None until the plugin has responded, and again after a reboot


PodAllocations = dict[str, dict[str, Allocation]]
"""A pod's allocations, by resource and then by container."""


def claimed_resources(pod: v1.Pod) -> list[v1.ContainerExtendedResourceRequest]:
    """The containers' requests for extended resources, if the scheduler has put those requests into a ResourceClaim."""
    return ((pod.get("status") or {}).get("extendedResourceClaimStatus") or {}).get("requestMappings") or []


def requested_counts(pod: v1.Pod, resource: str) -> dict[str, int]:
    """How many devices each container needs from a plugin, in the order in which the containers start."""
    claimed = {each["containerName"] for each in claimed_resources(pod) if each["resourceName"] == resource}
    containers = (each for each in init_and_main_containers(pod) if each["name"] not in claimed)
    limits = ((c["name"], (c.get("resources") or {}).get("limits") or {}) for c in containers)
    return {name: count for name, amounts in limits if (count := whole_value(resource_amount(amounts, resource)))}


def device_ids(allocations: Collection[Allocation]) -> set[str]:
    return {device for allocation in allocations for device in allocation.ids}


def reusable_ids(pod: v1.Pod, container: str, allocated: Mapping[str, Allocation]) -> set[str]:
    """The pod's devices that `container` can reuse, because no other container uses them at the same time."""
    names = [each["name"] for each in init_and_main_containers(pod)]
    exiting = {each["name"] for each in pod["spec"].get("initContainers") or () if not is_sidecar(each)}
    position = names.index(container)
    concurrent = {*names[:position]} - exiting | {*(() if container in exiting else names[position:])}
    return device_ids(allocated.values()) - device_ids([allocated[name] for name in concurrent & allocated.keys()])


def variables(allocations: Mapping[str, Allocation]) -> dict[str, str]:
    return {name: value for each in allocations.values() if each.edits for name, value in each.edits.env.items()}


def with_cdi_devices(spec: ContainerSpec, names: Iterable[str]) -> ContainerSpec:
    return replace(spec, cdi_devices=tuple(dict.fromkeys((*spec.cdi_devices, *names))))


def with_devices(spec: ContainerSpec, allocations: Mapping[str, Allocation]) -> ContainerSpec:
    """Apply a container's allocations (by resource) to its spec, except for their environment variables.
    The container's own settings have priority."""
    if not allocations:
        return spec
    edits = [each.edits for each in allocations.values() if each.edits]
    own_paths = {mount.container_path for mount in spec.mounts}
    mounts = {m.container_path: m for each in edits for m in each.mounts if m.container_path not in own_paths}
    files = {d.container_path: d for each in edits for d in each.devices}
    for path, device in files.items():
        if spec.namespaces.host_ids and path != device.host_path:
            # In a user namespace, runc cannot create a device. Instead it looks up the container path on the host, and
            # mounts what it finds. So pass the device under its host path, and add a mount at the container path.
            files[path] = replace(device, container_path=device.host_path)
            if path not in own_paths:
                mounts[path] = Mount(path, device.host_path, idmapped=False)
    annotations = {name: value for each in edits for name, value in each.annotations.items()}
    annotations[ANNOTATION] = json.dumps({resource: each.ids for resource, each in allocations.items()})
    return replace(
        with_cdi_devices(spec, (name for each in edits for name in each.cdi_devices)),
        mounts=(*spec.mounts, *mounts.values()),
        plugin_devices=tuple(files.values()),
        annotations={**annotations, **spec.annotations},
    )
