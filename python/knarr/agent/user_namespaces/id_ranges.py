"""Which of the host's user and group ids a pod may get."""

from collections.abc import Collection, Iterator
from pathlib import Path

from knarr.kits.system.presence import glob
from knarr.kits.system.user_namespace import own_ids

from ..host.files import read_or_empty
from ..runtime import RuntimeCallError

IDS_PER_POD = 1 << 16
DEFAULT_POOL = range(0x7000_0000, 0x7FFE_0000)
"""Above the ids that useradd and systemd hand out, and below 2^31, which some programs read as negative."""
VALID_IDS = range(IDS_PER_POD, (1 << 32) - 1)
SUBORDINATE_FILES = Path("/etc/subuid"), Path("/etc/subgid")
POOL_USER = "kubelet"


def read_host_ranges() -> tuple[list[range], list[range]]:
    """Return two lists of id ranges: the pools for pods, and the ranges that other users own or use.

    Blocks. Raises RuntimeCallError.
    """
    users, groups = ([*_read_subordinate_ids(path)] for path in SUBORDINATE_FILES)
    pools = [ids for user, ids in users if user == POOL_USER]
    if set(pools) != {ids for user, ids in groups if user == POOL_USER}:
        files = " and ".join(map(str, SUBORDINATE_FILES))
        raise RuntimeCallError(f'{files} have different ranges for the user "{POOL_USER}"')
    foreign = [ids for user, ids in (*users, *groups) if user != POOL_USER]
    return _existing_ids(pools or [DEFAULT_POOL]), [*foreign, *_mapped_ids()]


def _existing_ids(pools: Collection[range]) -> list[range]:
    """The parts of the pools whose ids exist on this node.

    A node in an unprivileged container can pass on only the ids that it has itself.
    """
    return [range(max(pool.start, own.start), min(pool.stop, own.stop)) for pool in pools for own in own_ids()]


def _read_subordinate_ids(path: Path) -> Iterator[tuple[str, range]]:
    for line in read_or_empty(path).splitlines():
        match line.strip().split(":"):
            case [user, first, count] if first.isdecimal() and count.isdecimal() and not user.startswith("#"):
                yield user, range(int(first), int(first) + int(count))
            case [user, *_] if user == POOL_USER:
                raise RuntimeCallError(f'{path} has the invalid line "{line}": expected {POOL_USER}:FIRST:COUNT')


def _mapped_ids() -> Iterator[range]:
    """The ids of running user namespaces, such as those of another node on this host."""
    maps = {read_or_empty(process / "uid_map") for process in glob(Path("/proc"), "[0-9]*")}
    for line in "".join(maps - {read_or_empty("/proc/self/uid_map")}).splitlines():
        inside, outside, count = map(int, line.split())
        if inside != outside:  # systemd gives some services a namespace that maps all ids to themselves.
            yield range(outside, outside + count)


def first_free(pools: Collection[range], taken: Collection[range]) -> range:
    """Find the first free range of IDS_PER_POD ids in the pools. Raises RuntimeCallError if no range is left."""
    for pool in pools:
        first = max(pool.start, VALID_IDS.start)
        for ids in sorted(taken, key=lambda ids: ids.start):
            if overlap(ids, range(first, first + IDS_PER_POD)):
                first += -(-(ids.stop - first) // IDS_PER_POD) * IDS_PER_POD
        if first + IDS_PER_POD <= min(pool.stop, VALID_IDS.stop):
            return range(first, first + IDS_PER_POD)
    raise RuntimeCallError(
        f'no {IDS_PER_POD} ids are free for a user namespace: give "{POOL_USER}" more in /etc/subuid and /etc/subgid'
    )


def overlap(one: range, other: range) -> bool:
    return max(one.start, other.start) < min(one.stop, other.stop)
