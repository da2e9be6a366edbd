"""`knarr snapshot restore`: makes this host the only master of the cluster in a snapshot.

On a host that has a cluster, only the store and the keys are replaced, and the old ones are kept aside. Any other host
either takes the cluster over, or becomes a separate copy of it (restored_copy.py).
"""

import json
import os
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from knarr.cluster import address, encryption, identity, startup
from knarr.cluster.api import group_record, masters, peers
from knarr.cluster.api.group_record import Group
from knarr.cluster.backup import backup_state, saved_directories, snapshot_file
from knarr.cluster.backup.snapshot_file import ENCRYPTION_KEYS, KEYS, SECURITY_SETTINGS, SnapshotContents, create_store
from knarr.cluster.config import (
    Config,
    is_given,
    load,
    resolve_config,
    resolve_data_dir,
    saved_settings,
    with_defaults,
    write_private,
)
from knarr.cluster.hosts import restored_copy, restored_directories, store_replacement
from knarr.cluster.hosts.recovery import record_new_group
from knarr.cluster.pki.key_file import check_key_directory
from knarr.cluster.pki.prepare import is_unused, make_data_dir, remove_partial_cluster
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import security, store_settings, synced
from knarr.cluster.settings.host_config import FOLLOWED, SECURITY
from knarr.cluster.settings.validation import validate
from knarr.cluster.supervision.processes import role_process, try_lock
from knarr.cluster.supervision.supervisor import log_command
from knarr.cluster.waiting import Say
from knarr.errors import StatusError
from knarr.kits.system.paths import make_directory
from knarr.kits.system.presence import exists
from knarr.kits.text.timestamps import parse_time
from knarr.status import master_status
from knarr.volumes.disk.local_volumes import LocalVolumes, Record
lazy from knarr.cluster.hosts.restored_store import open_objects  # loads the API server

# A restore skips this many revisions, so that it reuses none of the lost store's revisions.
SKIPPED_REVISIONS = 10**9
SKIPPED_REVISIONS_PER_SECOND = 100_000


def restore_snapshot(
    data_dir: str | None,
    file: Path,
    given: Mapping[str, Any],
    say: Say,
    identities: Sequence[str] = (),
    *,
    replace_cluster: bool = False,
    as_copy: bool = False,
    take_over: bool = False,
    wants_copy: Callable[[], bool] | None = None,
) -> None:
    """Restore a snapshot into a data directory. An interrupted call can be repeated. Raises Refusal, OSError.

    wants_copy: asks the user whether to restore as a copy. It is called on a host outside the cluster, if neither
    `as_copy` nor `take_over` is set.
    """
    directory = resolve_data_dir(data_dir)
    before = load(directory) if saved_settings(directory) else None
    if before is not None and not before.master:
        raise Refusal("this host is a node, and a snapshot is restored on a master", "run it on a master")
    if given.get("store"):
        raise Refusal("a snapshot is restored into a data directory", "leave out --store, then use `knarr store copy`")
    contents = snapshot_file.read(file, identities)
    directories = saved_directories.from_members(contents.files)
    in_place = before is not None and is_same_cluster(before, contents)
    if before is not None and not in_place and not replace_cluster:
        message = f"{file} is of cluster {contents.cluster_id}, but this host belongs to {identity.cluster_id(before)}"
        hint = "choose a backup with this cluster's id in its name. To give up this cluster, add --replace-cluster"
        raise Refusal(message, hint)
    if in_place and as_copy:
        raise Refusal("this host is a master of the saved cluster, not a place for a copy", "use another host")
    config, files = restored_settings(directory, contents, given)
    if before is not None:
        config = startup.with_current_address(config, say)
    check_key_directory(config)
    paths = config.paths
    existed = exists(paths.data_dir)
    make_data_dir(paths)
    was_empty = is_unused(paths)
    make_directory(paths.pki, 0o700)  # Create `pki` first, because it marks the data directory as knarr's.
    lock = try_lock(config)
    scratch = paths.run / "restored"
    try:
        if lock is None or role_process(config, "server") is not None:
            raise Refusal(f"the master in {directory} is running", "first stop all masters with `knarr down`")
        own_peers = peers.peer_addresses(before) if before else []
        responding = require_stopped_masters(config, in_place or take_over, contents, own_peers, say)
        is_copy = as_copy or any(each.ready for each in responding)
        if not (is_copy or in_place or take_over):
            if wants_copy is None:
                require_saving_host(config, contents, responding)
            else:
                is_copy = wants_copy()
        record = group_record.read(before or config)
        known = contents.about.get("masters", [])
        new_id = unpack_store(config, file, identities, contents, scratch)
        unlisted_volumes = inspect_objects(config, scratch / "store", is_copy, say)
        # A copy's group of masters is not a successor of the original's group. So the original's nodes do not
        # switch to the copy, and the original's masters do not stop when they reach the copy.
        if is_copy:
            config = restored_copy.settings_of_copy(config, contents.about["settings"], given, say)
            group, former = Group(new_id), []
        else:
            earlier = (group_record.parse_group(contents.about.get("group")), record.latest if record else None)
            group = group_record.new_successor_group(new_id, *earlier, *(each.group for each in responding))
            former = [*own_peers, *known]
        config = restored_directories.put_back(config, directories, is_copy, say)
        if aside := store_replacement.move_store_and_keys_aside(before or config):
            say(f"the store and keys that were here are kept in {aside}")
            # Move the backup state aside too, or retention would delete the replaced cluster's backups.
            if not in_place:
                backup_state.move(paths.data_dir, aside)
        for name, content in files.items():
            write_private(paths.data_dir / name, content)
            if name not in KEYS:
                say(f"--{Path(name).stem} is now {paths.data_dir / name}, with what the snapshot has")
        if ENCRYPTION_KEYS in contents.files:
            encryption.restore_keys(config, contents.files[ENCRYPTION_KEYS])
        store_replacement.move_entries(scratch / "store", paths.store)
        paths.synced_settings.unlink(missing_ok=True)
        record_new_group(config, group, [*former, *(record.former if record and not is_copy else ())])
        security.load_security_files(config, say).save()
    except BaseException:
        if was_empty:
            remove_partial_cluster(paths, existed)
        raise
    finally:
        if lock is not None:
            shutil.rmtree(scratch, ignore_errors=True)
            os.close(lock)
    taken = contents.about["taken"]
    log_command(config, "restored a snapshot", file=file, taken=taken, group=group.id, cluster=config.cluster_id)
    if is_copy:
        say(f"this is a copy of cluster {contents.cluster_id}, with the id {config.cluster_id} and none of its Nodes")
        say("warning: it runs the same workloads with the same Secrets, so they may reach the same outside services")
    else:
        report_other_hosts(config, former, known, record.address if record else "", say)
        say(f"changes to API objects after {taken} are lost; volumes stay as they are")
    report_unlisted_volumes(unlisted_volumes, say)
    say(f"the cluster of {taken} is in {directory}: start it with `knarr up`")


def is_same_cluster(host: Config, contents: SnapshotContents) -> bool:
    """Whether a snapshot is of this host's cluster. A host that has lost its cluster id accepts any snapshot."""
    record = group_record.read(host)
    # Also accept a snapshot of the same group of masters. Its cluster id may differ, because an earlier release did
    # not save the id before a CA rotation.
    is_same_group = record is not None and record.group.id == contents.about["cluster"]
    return is_same_group or identity.cluster_id(host) in ("", contents.cluster_id)


def require_saving_host(config: Config, contents: SnapshotContents, responding: Sequence[peers.Peer]) -> None:
    """Raises Refusal unless this host saved the snapshot. Only that host may take over without a flag.

    The host's name and address must both match, because a spare host in another network may have the same address.
    """
    if config.node_name != contents.about.get("by") or not replaces_saved_master(config, contents, responding):
        message = f"this host is not a master of cluster {contents.cluster_id}, which may still be in use"
        hint = (
            "to try the backup, add --as-copy. Only if that cluster's masters are lost, add --take-over: this host then"
            " gets its nodes, addresses and backups, and the old masters stop"
        )
        raise Refusal(message, hint)
    master_status.refuse_unverified(config, [masters.own_address(config)], responding)


def replaces_saved_master(config: Config, contents: SnapshotContents, responding: Sequence[peers.Peer]) -> bool:
    """Whether this host has the address of a master in the snapshot, and no master responds at that address.

    The address alone is no proof: it may come from a copy of that master's configuration file, or that master may run
    here, in another data directory.
    """
    own = masters.own_address(config)
    is_free = all(each.address != own for each in responding)
    return own in contents.about.get("masters", []) and address.is_local(config.node_ip) and is_free


def require_stopped_masters(
    config: Config, is_successor: bool, contents: SnapshotContents, peer_addresses: list[str], say: Say
) -> list[peers.Peer]:
    """Probe the cluster's masters, and return those that respond.

    Raises Refusal if a healthy master knows this host, because the restore would stop that master. If the masters do
    not know this host, the restore only makes a separate copy of the cluster.
    """
    own, saved = masters.own_address(config), contents.about.get("masters", [])
    others = [each for each in saved if each not in peer_addresses]
    if api_address := contents.about["settings"].get("api_address"):  # The masters may have moved since.
        others += sorted({f"{api_address}:{each.rpartition(':')[2]}" for each in saved})
    own_peers = peers.probe(config, peer_addresses)
    responding = [*own_peers, *peers.probe(config, others, contents.files["pki/ca.crt"])]
    is_known = is_successor or replaces_saved_master(config, contents, responding)
    if working := ", ".join(each.address for each in responding if each.ready):
        if is_known or any(each.ready for each in own_peers):
            hint = "to go back to the snapshot, first stop all masters with `knarr down`. Otherwise see `knarr status`"
            raise Refusal(f"the cluster still works, on the masters at {working}", hint)
        say(f"warning: the saved cluster still works at {working}; its hosts must not join this one")
    must_be_stopped = {*peer_addresses, *(saved if is_known else ())} - {own}
    if unreachable := master_status.refuse_unverified(config, must_be_stopped, responding):
        say(f"{master_status.unreachable_warning(unreachable)} before you run `knarr up`")
    return responding


def inspect_objects(config: Config, store: Path, is_copy: bool, say: Say) -> dict[str, Record]:
    """Separate a copy's objects from the original. Raises Refusal, OSError.

    Returns this host's volumes by name, except those that have a PersistentVolume in the restored store.
    """
    volumes = LocalVolumes(config.paths.data_dir)
    records = {name: volumes.record(name) or Record() for name in volumes.names()}
    if not records and not is_copy:
        return {}
    with open_objects(config, store) as objects:
        if is_copy:
            restored_copy.separate_objects(objects, say)
        try:
            saved = {each["metadata"]["name"] for each in objects.list("", "v1", "persistentvolumes")}
        except StatusError as error:  # One unreadable object must not prevent a restore.
            say(f"warning: the snapshot's volumes cannot be listed: {error}")
            return {}
    return {name: record for name, record in records.items() if name not in saved}


def report_other_hosts(config: Config, former: list[str], known: list[str], last_address: str, say: Say) -> None:
    """Tell the user how the restore affects the other hosts.

    former: the masters that must stop. known: the masters in the snapshot. last_address: this host's previous address.
    """
    own = masters.own_address(config)
    if others := sorted(set(former) - {own}):
        say(f"the old masters at {', '.join(others)} stop when they meet this one")
    if known and own not in (*known, last_address):
        say(f"warning: existing nodes look for a master at {', '.join(known)}; see docs/operating/recovery.md")


def report_unlisted_volumes(records: Mapping[str, Record], say: Say) -> None:
    if records:
        lines = (f"  {name} of the claim {record.claim or '(unknown)'}" for name, record in records.items())
        say("\n".join(["warning: the snapshot does not have these volumes of this host; their data stays:", *lines]))
    say("after the start, `knarr volume list` shows the directories on all nodes that no claim has")


def unpack_store(
    config: Config, file: Path, identities: Sequence[str], contents: SnapshotContents, scratch: Path
) -> str:
    """Create the new store in `scratch`, before anything is replaced. Returns its group's id. Raises Refusal."""
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.unlink(missing_ok=True)  # an earlier release left a file there
    scratch.mkdir(mode=0o700)
    if snapshot_file.read(file, identities, scratch / "data") != contents:
        raise Refusal(f"{file} changed while it was being restored", "run the command again")
    age_seconds = max(0, time.time() - parse_time(contents.about["taken"]).timestamp())
    skipped = SKIPPED_REVISIONS + int(age_seconds) * SKIPPED_REVISIONS_PER_SECOND
    return create_store(file, scratch / "store", scratch / "data", config.node_name, config.member_address, skipped)


def restored_settings(
    directory: str, contents: SnapshotContents, given: Mapping[str, Any]
) -> tuple[Config, dict[str, bytes]]:
    """The settings and files to restore. Flags override the snapshot, which overrides this host. Raises Refusal."""
    values = {**contents.about["settings"], **{name: value for name, value in given.items() if is_given(value)}}
    values["cluster_id"] = contents.cluster_id
    own = {each.key: each.field for each in SECURITY if each.field in values}
    saved = json.loads(contents.files.get(SECURITY_SETTINGS, b"{}"))
    saved = {key: value for key, value in saved.items() if key not in own}
    bare = resolve_config(directory, {name: value for name, value in values.items() if name not in own.values()})
    inherited, files = security.inherit(with_defaults(bare, [each.field for each in SECURITY]), saved)
    config = with_defaults(resolve_config(directory, values | inherited), store_settings.ETCD_FIELDS)
    # Mark the snapshot's synced settings as just changed, so that they replace any newer values that nodes have.
    config = synced.mark_changed(with_defaults(config, [name for name in FOLLOWED if name not in values]), FOLLOWED)
    return validate(config), files | {name: contents.files[name] for name in KEYS}
