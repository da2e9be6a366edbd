"""Keeps a master from serving a store that is lost, rolled back, or no longer part of the cluster."""

import dataclasses
import os
import re
from contextlib import suppress
from functools import lru_cache

from knarr.cluster.api import group_record, masters, peers
from knarr.cluster.api.group_record import GroupRecord
from knarr.cluster.backup import backup_state
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AS_MASTER, Refusal
from knarr.kits.system.presence import exists
lazy from knarr import _core
lazy from knarr.agent.node.duplicate import duplicate_node_error

REPLACE_HINT = f"to replace this master's store, {JOIN_AS_MASTER}"
RESCUE_MARKER = "rescued"  # This empty file marks a store whose snapshot was written from memory, and is complete.


@dataclasses.dataclass(frozen=True)
class StoreFiles:
    """The files that hold the store's data: the numbers of the log's segments, in order, and the index of the newest
    snapshot. `spare.seg` is not among them, because it is empty."""

    segments: tuple[int, ...]
    snapshot: int | None

    @classmethod
    def of(cls, config: Config) -> StoreFiles:
        """List the store's files. Raises OSError if the directory is unreadable, as the files may still exist."""
        try:
            names = os.listdir(config.paths.store)
        except FileNotFoundError, NotADirectoryError:
            names = []
        return cls._from_names(tuple(names))

    @staticmethod
    @lru_cache(maxsize=1)  # Cached because the server lists the files every second.
    def _from_names(names: tuple[str, ...]) -> StoreFiles:
        def numbers(pattern: str) -> list[int]:
            return sorted(int(found[1], 16) for name in names if (found := re.fullmatch(pattern, name)))

        snapshots = numbers(r"snap-([0-9a-f]{16})\.snap")
        return StoreFiles(tuple(numbers(r"log-([0-9a-f]{8})\.seg")), max(snapshots, default=None))

    def can_follow(self, earlier: StoreFiles) -> bool:
        """Whether normal operation can turn the `earlier` files into these. The store replaces a snapshot only by a
        later one. It removes segments only when it has a snapshot, and always the oldest first."""
        if earlier.snapshot is not None and (self.snapshot is None or self.snapshot < earlier.snapshot):
            return False
        if not earlier.segments:
            return True
        if not self.segments or self.segments[-1] < earlier.segments[-1]:
            return False
        has_gap = self.segments[-1] - self.segments[0] >= len(self.segments)
        return not has_gap and (self.snapshot is not None or self.segments[0] == earlier.segments[0])


def repair_hint(config: Config) -> str:
    """What to do about a store that cannot be used."""
    if peers.peer_addresses(config):
        return f"{REPLACE_HINT}. If no master works, see docs/operating/recovery.md"
    if is_rescued(config):
        return "the server has saved its data from memory: run `knarr recover --force-new-cluster` to go on with it"
    newest = backup_state.newest_path(config)
    hint = "put the store back, or run `knarr snapshot restore FILE`"
    hint += f" with the newest backup, {newest}" if newest else " with a backup"
    if has_data(config):
        hint += "; without one, `knarr recover --force-new-cluster` goes on with what is left"
    return f"{hint}. Volumes stay; see docs/operating/recovery.md"


def is_rescued(config: Config) -> bool:
    return exists(config.paths.store / RESCUE_MARKER) and has_data(config)


def has_data(config: Config) -> bool:
    """Whether the store's directory has a log or a snapshot."""
    files = StoreFiles.of(config)
    return bool(files.segments) or files.snapshot is not None


def has_log(config: Config) -> bool:
    return bool(StoreFiles.of(config).segments)


def local_file_problem(config: Config) -> Refusal | None:
    """Find a problem in this master's files that prevents a start. Corruption is detected when the store opens."""
    if not config.master:
        return None
    record, paths = group_record.read(config), config.paths
    if record is not None and record.superseded_by is not None:
        return superseded_error(record)
    if record is not None and record.removed:
        return removed_error()
    if config.store:
        return None
    if record is None:  # The directory is from an earlier release, or the group record was lost along with the data.
        has_served = exists(paths.agent) or (exists(paths.masters) and not exists(paths.invitation))
        is_lost = has_served and not has_log(config)
    elif record.member:
        is_lost = not has_data(config)
    else:  # A master that has only just joined has no store yet. The label file shows whether a store ever existed.
        is_lost = exists(paths.store / group_record.LABEL_FILE) and not has_log(config)
    if is_lost:
        what = "its files log-*.seg are" if exists(paths.store) else "it is"
        return Refusal(f"this master has lost its data in {paths.store}: {what} missing", repair_hint(config))
    return None


def removed_error() -> Refusal:
    return Refusal("this master was removed from the cluster", f"to add it again, {JOIN_AS_MASTER}")


def superseded_error(record: GroupRecord) -> Refusal:
    message = f"the cluster was recovered or restored without this master, and continues as {record.latest}"
    mistake = "If that was a mistake, stop the other group for good, and run `knarr recover --force-new-cluster` here"
    return Refusal(message, f"{REPLACE_HINT}. {mistake}")


def check(config: Config) -> list[peers.Peer]:
    """Before a start: check this master's files, then ask the other masters whether this master has been superseded
    or duplicated. Returns the masters that have responded. Raises Refusal."""
    if problem := local_file_problem(config):
        raise problem
    record = group_record.read(config) if config.master else None
    if record is None:
        return []
    moved_from = [record.address] if record.address not in ("", masters.own_address(config)) else []
    responding = peers.probe(config, [*peers.peer_addresses(config), *moved_from])
    if later := peers.find_successor_peer(record, responding):
        record = dataclasses.replace(record, superseded_by=later.group)
        with suppress(OSError):  # on a full disk, the next start asks again
            group_record.write(config, record)
        raise superseded_error(record)
    for peer in responding:
        if peer.address in moved_from and peer.group == record.group and peer.member == record.member:
            raise duplicate_master_error(config.node_name, peer.address.rpartition(":")[0])
    return responding


def duplicate_master_error(name: str, address: str) -> Refusal:
    error = duplicate_node_error(name, address)
    return Refusal(error.message, error.hint)


def required_checkpoint(config: Config) -> tuple[int, int, int] | None:
    """The cluster id, member id and applied index that the embedded store must have, for `_core.Store.open`."""
    record = group_record.read(config)
    if record is None or not record.member or config.store:
        return None
    return int(record.group.id, 16), record.member, record.applied


def data_problem(config: Config) -> Refusal | None:
    """Open the store of a stopped master, and return why its data cannot be used."""
    if problem := local_file_problem(config):
        return problem
    if config.store or not has_data(config):
        return None
    try:
        _core.Store.open(config.paths.store, checkpoint=required_checkpoint(config)).close()
    except OSError as cause:
        if getattr(cause, "unusable", False):
            return Refusal(str(cause), repair_hint(config))
    return None
