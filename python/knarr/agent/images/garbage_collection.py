"""Image garbage collection: which unused images are removed when the disk fills up, least recently used first. Pure.

Source: Kubernetes, pkg/kubelet/images/image_gc_manager.go (HighThresholdPercent, LowThresholdPercent, MinAge).
"""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from ..node.pressure import Observation
from ..runtime import Image

HIGH_PERCENT, LOW_PERCENT = 85, 80
AGE_SECONDS_MIN = 120.0


class ImageRecord(NamedTuple):
    """When an image was first seen and last used, in seconds (0: never)."""

    detected: float
    used: float


def update_records(
    before: Mapping[str, ImageRecord], images: Iterable[Image], in_use: Collection[str], now: float
) -> dict[str, ImageRecord]:
    """Return the updated records. `in_use` has image ids."""
    updated = {}
    for image in images:
        detected, used = before.get(image.id, ImageRecord(now, 0.0))
        updated[image.id] = ImageRecord(detected, now if image.id in in_use else used)
    return updated


def bytes_to_free(disk: Observation) -> int:
    """Return the bytes to free to bring the disk down to 80 % used, or 0 if it is below 85 %."""
    if not disk.capacity or _used_percent(disk) < HIGH_PERCENT:
        return 0
    return bytes_above_low_mark(disk)


def bytes_above_low_mark(disk: Observation) -> int:
    return max(disk.capacity * (100 - LOW_PERCENT) // 100 - disk.available, 0)


def shortage_message(disk: Observation, freed: int) -> str:
    """The text of the Event FreeDiskSpaceFailed."""
    power = min((disk.capacity.bit_length() - 1) // 10, 4)
    size = f"{disk.capacity / 1024**power:.1f} {'KMGT'[power - 1]}iB" if power else f"{disk.capacity} B"
    return (
        f"Insufficient free disk space on the node's image filesystem ({_used_percent(disk)}% of {size} used). "
        f"Failed to free sufficient space by deleting unused images (freed {freed} bytes). "
        "Investigate disk usage, as it could be used by active images, logs, volumes, or other data."
    )


def _used_percent(disk: Observation) -> int:
    return 100 - disk.available * 100 // disk.capacity


def select_images(
    images: Iterable[Image],
    records: Mapping[str, ImageRecord],
    keep: Collection[str],
    wanted: float,
    now: float,
) -> list[Image]:
    """The images to remove in order to free `wanted` bytes. keep: names of images that must stay, such as images that
    were loaded into the cluster and are in no registry."""
    unused = [i for i in images if records[i.id].used < now and not i.pinned and not set(keep).intersection(i.tags)]
    chosen, freed = [], 0
    for image in sorted(unused, key=lambda image: (records[image.id].used, records[image.id].detected)):
        if freed >= wanted:
            break
        if now - records[image.id].detected >= AGE_SECONDS_MIN:
            chosen.append(image)
            freed += image.size
    return chosen
