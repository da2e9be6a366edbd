"""The user namespace of this process. In an unprivileged system container, root has every capability, but the kernel
honours the capabilities only for resources that the container's user namespace owns."""

from pathlib import Path
from typing import Final

ALL_IDS: Final = range((1 << 32) - 1)
ID_MAP: Final = Path("/proc/self/uid_map")


def own_ids(id_map: Path = ID_MAP) -> list[range]:
    """The user ids that exist in this namespace, the lowest first."""
    try:
        rows = sorted(tuple(map(int, line.split())) for line in id_map.read_text().splitlines())
    except FileNotFoundError:  # The kernel has no user namespaces.
        return [ALL_IDS]
    return [range(first, first + count) for first, _, count in rows]


def is_in_user_namespace(id_map: Path = ID_MAP) -> bool:
    return own_ids(id_map) != [ALL_IDS]
