"""Raises the limits that all network namespaces of a machine share, so that each simulated host has room."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

SYSCTLS = Path("/proc/sys")


def limits_for(hosts: int) -> dict[str, int]:
    """The least value of each setting, by its path below /proc/sys."""
    neighbours = 1024 + hosts * (hosts + 16)  # Each host may know every other, and has some links of its own.
    limits = {
        "fs/inotify/max_user_instances": 128 + 4 * hosts,  # for containerd and its shims
        "net/core/netdev_max_backlog": max(1000, hosts * hosts),  # A bridge copies each ARP request to all ports.
    }
    for family in ("ipv4", "ipv6"):
        limits[f"net/{family}/neigh/default/gc_thresh2"] = neighbours
        limits[f"net/{family}/neigh/default/gc_thresh3"] = 2 * neighbours
    return limits


@contextmanager
def raised(limits: Mapping[str, int], sysctls: Path = SYSCTLS) -> Iterator[None]:
    """Raise the settings that are lower, and restore them when the block ends. A container lacks some of them."""
    with ExitStack() as stack:
        for name, least in limits.items():
            path = sysctls / name
            if path.exists() and (before := int(path.read_text())) < least:
                print(f"raising {name.replace('/', '.')} from {before} to {least} for this run", flush=True)
                path.write_text(str(least))
                stack.callback(path.write_text, str(before))
        yield
