"""Deletes a host's data for `reset`, `down --purge` and `leave`, and says beforehand what that affects.

Nothing outside the data directory is deleted, not even a volume: a copy of the data directory may still use it.
Only `down --purge` deletes the backups in the data directory. An unconfirmed command, as in a script without --yes,
spares the backups, the bin and the volumes. In that case `leave` keeps the volumes, and `down --purge` moves them into
the bin, which the next cluster takes over.
"""

import os
import shlex
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

from knarr.agent.host.mounts import mount_points
from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.cluster import data_disk, lifecycle
from knarr.cluster.api import masters
from knarr.cluster.api.admin_client import call
from knarr.cluster.config import Config, load
from knarr.cluster.hosts import inner_backups
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import LOST_AND_FOUND, has_only_kept_data
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.processes import supervisor_of
from knarr.cluster.waiting import Say
from knarr.kits import tree
from knarr.kits.system.presence import exists, glob, is_dir, is_symlink
from knarr.settings.registration import CONTROL_PLANE
from knarr.volumes.disk import record_copies
from knarr.volumes.disk.bin import BIN_DIRECTORY, BinEntry, new_entry_id
from knarr.volumes.disk.local_volumes import DEFAULT_DIRECTORY, RECORDS_DIRECTORY, LocalVolumes, Record

API_SECONDS_MAX = 5.0  # Short, because the cluster that is being deleted may be broken.
MEASURED_FILES_MAX = 20_000  # The most files that are measured per volume, which keeps the listing fast.
HOSTS_LISTED_MAX = 20
SETTINGS_FILES = ("config.copy", "config.json")
"""These files are deleted last, in this order, so that an interrupted deletion can be repeated."""
_KEPT_BIN = "the volumes in its bin, which a new cluster in this directory can restore for some days"


@dataclass(frozen=True, slots=True)
class Volume:
    path: Path
    details: Record
    is_inside: bool  # Whether the volume is in the data directory, and so is deleted with it.
    is_current: bool = False  # The details come from the API, not from the last mount.

    @property
    def is_disposable(self) -> bool:
        """Whether `leave` deletes this volume.

        The reclaim policy must come from the API, because the recorded policy may be stale.
        """
        return self.is_inside and self.is_current and self.details.policy == "Delete"


def volumes_in(data_dir: Path, volumes_dir: str | None = None) -> list[Volume]:
    """The volumes that a host has on its disks or in its records."""
    local = LocalVolumes(data_dir, Path(volumes_dir) if volumes_dir else None)
    present = {path.name for path in glob(local.default, "*") if is_dir(path)}
    present -= {LOST_AND_FOUND, BIN_DIRECTORY, record_copies.DIRECTORY}
    is_linked = is_symlink(local.default)
    return [
        Volume(path, local.record(name) or Record(), path.parent == local.default and not is_linked)
        for name in sorted({*local.names(), *present})
        for path in local.copies(name) or [local.expected(name)]
    ]


def bin_entries_in(data_dir: Path, volumes_dir: str | None = None) -> tuple[list[BinEntry], list[BinEntry]]:
    """The entries of a host's bins, in two lists: those inside the data directory, and those outside.

    The entries inside are deleted with the data directory.
    """
    local = LocalVolumes(data_dir, Path(volumes_dir) if volumes_dir else None)
    entries = [entry for entry in local.bin.entries() if entry.reason != "purging"]
    inside = [entry for entry in entries if entry.path.parent == local.default / BIN_DIRECTORY]
    return inside, [entry for entry in entries if entry not in inside]


def with_current_details(config: Config, volumes: Iterable[Volume]) -> list[Volume]:
    """Update each volume's details from the API, and stop asking if the API does not respond.

    A node may read only its pods' volumes, so the others keep their recorded details.
    """
    updated = list(volumes)
    with suppress(ApiError, Refusal):
        for index, volume in enumerate(updated):
            with suppress(Forbidden, NotFound):
                spec = _get(config, f"persistentvolumes/{quote(os.fsencode(volume.path.name), safe='')}")["spec"]
                if Path((spec.get("local") or {}).get("path", "")).name == volume.path.name:
                    details = replace(Record.of(spec), metadata=volume.details.metadata)
                    updated[index] = replace(volume, details=details, is_current=True)
    return updated


def _get(config: Config, path: str) -> dict[str, Any]:
    return call(config, "GET", f"/api/v1/{path}", seconds=API_SECONDS_MAX)


def report_impact(
    config: Config, say: Say, leaving: bool = False, keeps_backups: bool = False, spares_volumes: bool = False
) -> list[str]:
    """List what deleting this host's data affects. Returns the names of the volumes that are to be deleted."""
    may_query_api = leaving or supervisor_of(config) is not None
    volumes = volumes_in(config.paths.data_dir, config.volumes_dir)
    if may_query_api:
        volumes = with_current_details(config, volumes)
    doomed = [each for each in volumes if (each.is_disposable and not spares_volumes if leaving else each.is_inside)]
    what = "this master's store and keys" if config.master and not config.store else "this host's keys"
    say(f"This deletes {what}, its images and its logs in {config.data_dir}.")
    _report_volumes(volumes, doomed, spares_volumes, say)
    _report_bin(config.paths.data_dir, config.volumes_dir, spares_volumes, say)
    _report_backups(config.paths.data_dir, config, keeps_backups or leaving, say)
    if is_dir(replaced := config.paths.data_dir / "replaced"):
        _report_list(say, "Earlier stores and keys that will be deleted:", map(str, sorted(replaced.iterdir())))
    _report_hosts(config, may_query_api, leaving, say)
    return [each.path.name for each in doomed]


def _report_list(say: Say, heading: str, lines: Iterable[str]) -> None:
    if listed := [f"  {line}" for line in lines]:
        say("\n".join([heading, *listed]))


def _report_volumes(volumes: Collection[Volume], doomed: Collection[Volume], to_bin: bool, say: Say) -> None:
    fate = "go into the bin" if to_bin else "be deleted"
    _report_list(say, f"Volumes that will {fate}:", map(describe_volume, doomed))
    _report_list(say, "Volumes that will be kept:", (describe_volume(each) for each in volumes if each not in doomed))


def _report_bin(data_dir: Path, volumes_dir: str | None, is_kept: bool, say: Say) -> None:
    inside, outside = bin_entries_in(data_dir, volumes_dir)
    if is_kept:
        inside, outside = [], [*inside, *outside]
    _report_list(say, "Entries of the bin that will be deleted:", map(_describe_entry, inside))
    _report_list(say, "Entries of the bin that will be kept, and no longer expire:", map(_describe_entry, outside))


def _describe_entry(entry: BinEntry) -> str:
    return f"{entry.path}: claim {entry.claim or 'unknown'}, {_describe_disk_usage(entry.path)}"


def describe_volume(volume: Volume) -> str:
    details = volume.details
    policy = details.policy + ("" if volume.is_current else " when last mounted") if details.policy else "unknown"
    facts = (
        f"claim {details.claim or 'unknown'}",
        details.size and f"size {details.size}",
        _describe_disk_usage(volume.path),
    )
    return f"{volume.path}: {', '.join(filter(None, facts))}, policy {policy}"


def _describe_disk_usage(path: Path) -> str:
    try:
        blocks = [entry.status.st_blocks for entry in islice(tree.walk(path.resolve()), MEASURED_FILES_MAX)]
    except FileNotFoundError:
        return "missing"
    except OSError as error:
        return f"cannot be measured ({error.strerror})"
    bound = "at least " if len(blocks) == MEASURED_FILES_MAX else ""
    kibibytes = sum(blocks) // 2
    return f"{bound}{kibibytes >> 10} MiB used" if kibibytes >> 10 else f"{bound}{kibibytes} KiB used"


def _report_backups(data_dir: Path, config: Config | None, keeps_backups: bool, say: Say) -> None:
    fate = "kept" if keeps_backups else "deleted"
    _report_list(say, f"Backups that will be {fate}:", map(str, inner_backups.listing(data_dir, config)))
    for location in inner_backups.other_locations(config) if config else ():
        say(f"The backups in {location} will be kept.")


def _report_hosts(config: Config, may_query_api: bool, leaving: bool, say: Say) -> None:
    own = config.server_url.removeprefix("https://") if config.master else ""
    other_masters = [each for each in masters.known_addresses(config) if each != own]
    hosts = [f"{each} (master, as last known)" for each in other_masters]
    nodes = None
    if config.master and may_query_api:
        with suppress(ApiError, Refusal):
            nodes = [each["metadata"] for each in _get(config, "nodes")["items"]]
    if nodes is not None:
        others = {each["name"]: CONTROL_PLANE in (each.get("labels") or {}) for each in nodes}
        others.pop(config.node_name, None)
        hosts = [f"{name} ({'master' if is_master else 'node'})" for name, is_master in others.items()]
        other_masters = [name for name, is_master in others.items() if is_master]
    if len(hosts) > HOSTS_LISTED_MAX:
        hosts[HOSTS_LISTED_MAX:] = [f"and {len(hosts) - HOSTS_LISTED_MAX} more"]
    if leaving:
        _report_list(say, "Other hosts, which stay in the cluster:", hosts)
    elif config.master and not other_masters:
        say("This is the only master" + ("." if config.store else ", so the whole cluster is deleted."))
        _report_list(say, "Other hosts, which lose their master:", hosts)
    else:
        _report_list(say, "Other hosts, which are not told (`knarr leave` tells them):", hosts)
        if config.master and not config.store:
            say("The other masters still count this one, and stop working if they are no majority without it.")
    if config.master and nodes is None:
        say("The API does not respond, so the cluster's other nodes are not listed.")


def purge(
    directory: str,
    say: Say,
    confirm: Callable[[str], None] | None,
    keeps_backups: bool = False,
    spares_volumes: bool = False,
) -> None:
    """List what is affected, then stop the host and delete its data directory.

    The directory may also hold only the data that an earlier deletion kept.
    confirm(question): raises to cancel. Raises Refusal."""
    data_dir = Path(directory)
    keeps_backups = keeps_backups or spares_volumes
    if not has_only_kept_data(data_dir):
        config = load(directory)
        report_impact(config, say, keeps_backups=keeps_backups, spares_volumes=spares_volumes)
        lifecycle.warn_of_lost_majority(config, say)
        if confirm is not None:
            what = "the cluster's data" if config.master else "this node"
            confirm(f"Delete {what} in {directory}?")
        lifecycle.down(config, say)
        _report_deletion(data_dir, delete_data(config, keeps_backups, spares_volumes), say, spares_volumes)
        return
    volumes = volumes_in(data_dir)
    say(f"{directory} holds no cluster, only what an earlier one has left.")
    _report_volumes(volumes, [each for each in volumes if each.is_inside], spares_volumes, say)
    _report_bin(data_dir, None, spares_volumes, say)
    _report_backups(data_dir, None, keeps_backups, say)
    if confirm is not None:
        confirm(f"Delete {directory}?")
    backups = inner_backups.find(data_dir, None) if keeps_backups else []
    _refuse_mounts(data_dir, backups)
    _delete_entries(data_dir, backups, _move_volumes_to_bin(data_dir) if spares_volumes else ())
    _report_deletion(data_dir, backups, say, spares_volumes)


def delete_data(config: Config, keeps_backups: bool = False, spares_volumes: bool = False) -> list[Path]:
    """Delete the data directory. Returns the places of backups that stay in it. Raises Refusal."""
    data_dir = config.paths.data_dir
    backups = inner_backups.find(data_dir, config) if keeps_backups else []
    _refuse_mounts(data_dir, backups)
    spared = _move_volumes_to_bin(data_dir) if spares_volumes else []
    _delete_kubeconfig(config)
    _delete_entries(data_dir, backups, spared)
    return backups


def _move_volumes_to_bin(data_dir: Path) -> list[Path]:
    """Put the data directory's volumes into its bin.

    Returns the paths that the caller must keep to preserve the bin; none if the bin is empty.
    """
    local = LocalVolumes(data_dir)
    for each in volumes_in(data_dir):
        if each.is_inside and is_dir(each.path):
            record: dict[Any, str] = asdict(each.details) | {"volume": each.path.name}
            local.bin.add(each.path, new_entry_id(), "discarded", record)
    if not bin_entries_in(data_dir)[0]:
        return []
    tree.remove(local.records)
    local.records.mkdir(0o700)  # The records' folder marks the directory as knarr's.
    return [data_dir / DEFAULT_DIRECTORY / BIN_DIRECTORY, data_dir / RECORDS_DIRECTORY]


def _report_deletion(data_dir: Path, backups: Collection[Path], say: Say, is_unconfirmed: bool = False) -> None:
    in_bin = [_KEPT_BIN] if bin_entries_in(data_dir)[0] else []
    if is_unconfirmed and (in_bin or backups):
        heading = f"There is neither a terminal nor --yes, so {data_dir} is deleted, except for:"
        _report_list(say, heading, [*in_bin, *map(str, backups)])
        purge_command = f"knarr down --purge --yes --data-dir {shlex.quote(str(data_dir))}"
        say(f"`{purge_command}` deletes these too" + (". Snapshots hold the cluster's private keys" if backups else ""))
    elif backups:
        _report_list(say, f"{data_dir} deleted, except for these backups:", map(str, backups))
        _say_how_to_delete_backups(data_dir, say)
    else:
        say(f"{data_dir} deleted")


def _say_how_to_delete_backups(data_dir: Path, say: Say) -> None:
    purge_command = f"knarr down --purge --data-dir {shlex.quote(str(data_dir))}"
    say(f"Snapshots hold the cluster's private keys. `{purge_command}` deletes all that is left in the directory")


def delete_after_leaving(config: Config, doomed: Collection[str], say: Say, spares_volumes: bool = False) -> None:
    """Delete the data directory, except for its backups and the volumes that are not in `doomed`.
    spares_volumes: the bin stays too. Raises Refusal."""
    data_dir, local = config.paths.data_dir, LocalVolumes(config.paths.data_dir)
    volumes = volumes_in(data_dir, config.volumes_dir)
    kept = [each for each in volumes if not (each.is_inside and each.path.name in doomed)]
    if not kept:
        backups = delete_data(config, keeps_backups=True, spares_volumes=spares_volumes)
        _report_deletion(data_dir, backups, say, spares_volumes)
        return
    deleted = [each.path for each in volumes if each not in kept]
    if not (spares_volumes or is_symlink(local.default)):
        deleted.append(local.default / BIN_DIRECTORY)
    backups = inner_backups.find(data_dir, config)
    _refuse_mounts(data_dir, [local.default, *backups], deleted)
    for path in deleted:
        tree.remove(path)
        if path.name != BIN_DIRECTORY and all(each.path.name != path.name for each in kept):
            local.forget(path.name)
    local.records.mkdir(0o700, exist_ok=True)  # the records' folder marks the directory as knarr's
    _delete_kubeconfig(config)
    _delete_entries(data_dir, backups, [local.default, local.records])
    paths = [each.path for each in kept] + [each.path for each in bin_entries_in(data_dir)[0]]
    _report_list(say, f"{data_dir} deleted, except for these volumes:", map(str, paths))
    say(
        f"`knarr join` with this data directory and the node name {config.node_name} uses them again;"
        " `knarr reset` deletes those in the data directory"
    )
    if backups:
        _report_list(say, "These backups stay too:", map(str, backups))
        _say_how_to_delete_backups(data_dir, say)


def _refuse_mounts(data_dir: Path, kept: Collection[Path], deleted: Collection[Path] = ()) -> None:
    """Refuse if a mount point would be deleted. deleted: paths to delete although they are below `kept`."""
    directory = data_dir.resolve()
    for point in map(Path, mount_points(directory)):
        path = data_dir / point.relative_to(directory)
        is_kept = any(map(path.is_relative_to, kept)) and not any(map(path.is_relative_to, deleted))
        if point != directory and not is_kept:
            raise Refusal(
                f"nothing was deleted, because a file system is mounted at {point}",
                "unmount it, then run `knarr reset`",
            )


def _delete_kubeconfig(config: Config) -> None:
    if config.kubeconfig:
        copy, ours = Path(config.kubeconfig), config.paths.admin_kubeconfig
        # Delete the copy only if it is unchanged, because the user may have replaced it.
        if exists(copy) and exists(ours) and copy.read_bytes() == ours.read_bytes():
            copy.unlink()


def _delete_entries(data_dir: Path, backups: Collection[Path], volumes: Collection[Path] = ()) -> None:
    """Delete all but these paths."""
    kept = {*backups, *volumes}
    if backups:
        inner_backups.record(data_dir, backups)
        kept.add(Paths(data_dir).kept_backups)
    last = (RECORDS_DIRECTORY, Paths(data_dir).kept_backups.name, *SETTINGS_FILES)
    for name in (*(entry.name for entry in data_dir.iterdir() if entry.name not in last), *last):
        _remove_except(data_dir / name, kept)
    data_disk.forget(data_dir)
    # Keep the directory itself if it is a mount or link, which the administrator set up.
    if not kept and not mount_points(data_dir.resolve()) and not is_symlink(data_dir):
        data_dir.rmdir()


def _remove_except(path: Path, kept: Collection[Path]) -> None:
    if not any(each.is_relative_to(path) for each in kept):
        tree.remove(path)
    elif path not in kept:
        for child in list(path.iterdir()):
            _remove_except(child, kept)
