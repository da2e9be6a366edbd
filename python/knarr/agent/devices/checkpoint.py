"""Saves and restores allocations. Each is stored twice: in a file of its pod, and in an annotation of its container."""

import json
import logging
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

from knarr.kits.system.paths import make_directory, write_atomic
from knarr.kits.system.presence import exists, glob
from knarr.kits.system.process import boot_id

from ..pods.podspec import POD_UID
from ..runtime import Container, ContainerState, Device, Mount
from .allocations import ANNOTATION, Allocation, ContainerEdits, PodAllocations

log = logging.getLogger(__name__)

FILE = "devices.json"

Entry = tuple[str, str, str, Allocation]
"""The pod's uid, the resource, the container and its allocation."""


def encode(allocations: PodAllocations) -> bytes:
    return json.dumps({"boot_id": boot_id(), "allocations": allocations}, default=asdict).encode()


def write(pod_dir: Path, content: bytes) -> None:
    make_directory(pod_dir)
    write_atomic(pod_dir / FILE, content, 0o600)


def restore(pods_dir: Path, containers: Iterable[Container]) -> dict[str, PodAllocations]:
    """Return the allocations by pod. If the copies disagree, the annotations of running containers take precedence.
    The files come next, and the annotations of exited containers come last."""
    running: list[Entry] = []
    exited: list[Entry] = []
    for container in sorted(containers, key=lambda each: -each.created_at):
        if container.state in (ContainerState.RUNNING, ContainerState.UNKNOWN):
            running += _read_annotation(container)
        else:  # Skip pods without a directory: they have finished, so they hold no devices.
            exited += (entry for entry in _read_annotation(container) if exists(pods_dir / entry[0]))
    saved = [entry for path in sorted(glob(pods_dir, f"*/{FILE}")) for entry in _read_file(path)]
    pods: dict[str, PodAllocations] = {}
    owners: dict[tuple[str, str], str] = {}
    for uid, resource, name, allocation in (*running, *saved, *exited):
        if any(owners.get((resource, device), uid) != uid for device in allocation.ids):
            continue
        allocated = pods.setdefault(uid, {}).setdefault(resource, {})
        if name not in allocated or allocated[name] == Allocation(allocation.ids):
            allocated[name] = allocation
            owners |= {(resource, device): uid for device in allocation.ids}
    return pods


def _read_annotation(container: Container) -> Iterator[Entry]:
    for resource, ids in json.loads(container.annotations.get(ANNOTATION, "{}")).items():
        yield container.labels[POD_UID], resource, container.name, Allocation(tuple(ids))


def _read_file(path: Path) -> list[Entry]:
    try:
        saved = json.loads(path.read_bytes())
        return [
            (path.parent.name, resource, name, _decode(allocation, saved["boot_id"] == boot_id()))
            for resource, allocated in saved["allocations"].items()
            for name, allocation in allocated.items()
        ]
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        log.warning("ignoring a damaged checkpoint of devices", extra={"path": path, "error": error})
        return []


def _decode(saved: dict[str, Any], is_same_boot: bool) -> Allocation:
    ids, edits = tuple(map(str, saved["ids"])), saved["edits"]
    if edits is None or not is_same_boot:  # Drop the edits after a reboot, which can rename device files.
        return Allocation(ids)
    edits["mounts"] = tuple(Mount(**each) for each in edits["mounts"])
    edits["devices"] = tuple(Device(**each) for each in edits["devices"])
    edits["cdi_devices"] = tuple(edits["cdi_devices"])
    return Allocation(ids, ContainerEdits(**edits))
