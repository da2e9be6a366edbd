"""How much of the disk the log store may use without causing disk pressure. Pure."""

from collections.abc import Mapping

from ..node.pressure import Observation, threshold_value

_SIGNALS = ("nodefs.available", "imagefs.available")
MARGIN_BYTES_MAX = 1 << 30
"""The margin to the eviction thresholds (at most 2 % of the disk), for other programs' writes between two checks."""
FLOOR_BYTES_MAX = 16 << 20
"""The store keeps this much, or 0.1 % of a small disk, even under pressure: recent lines may show the cause."""


def budget(max_bytes: int, used_bytes: int, disk: Observation, thresholds: Mapping[str, str]) -> int:
    """Return the store's size limit in bytes. used_bytes: its current size. thresholds: the eviction thresholds."""
    threshold = max(
        (threshold_value(thresholds[each], disk.capacity) for each in _SIGNALS if each in thresholds), default=0
    )
    spare = disk.available - threshold - min(MARGIN_BYTES_MAX, disk.capacity // 50)
    return min(max_bytes, max(used_bytes + spare, min(FLOOR_BYTES_MAX, disk.capacity // 1000)))
