"""The kernel's pools of huge pages. Their page sizes depend on the processor and the base page size."""

from pathlib import Path

from knarr.kits.system.presence import glob

from .files import read_or_empty

POOLS = Path("/sys/kernel/mm/hugepages")


def read_pools() -> dict[int, int]:
    """Return the bytes in each pool, by page size in bytes. Empty pools are included."""
    pools = {}
    for directory in glob(POOLS, "hugepages-*kB"):
        size = int(directory.name.removeprefix("hugepages-").removesuffix("kB")) << 10
        pools[size] = size * int(read_or_empty(directory / "nr_hugepages") or 0)
    return pools


def size_name(page_size: int) -> str:
    """A page size as cgroups and the CRI name it: 64KB, 2MB, 1GB."""
    shift, unit = (30, "GB") if page_size >> 30 else (20, "MB") if page_size >> 20 else (10, "KB")
    return f"{page_size >> shift}{unit}"
