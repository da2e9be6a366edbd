"""`knarr store copy`: moves a cluster between its embedded store and an external etcd.

The command runs on one stopped master, and changes that master's settings at the end. Until then, the old data stays
where it was. The old data is also kept afterwards: an embedded store moves to `store.old`, and etcd keeps its keys.
"""

import dataclasses
import secrets
import shlex
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from knarr.cluster import store_guard
from knarr.cluster.api import group_record
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.config import Config, load, with_defaults, write_private
from knarr.cluster.hosts.recovery import record_new_group
from knarr.cluster.hosts.store_replacement import move_entries
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import store_settings
from knarr.cluster.settings.validation import validate
from knarr.cluster.supervision.processes import role_process, supervisor_of
from knarr.cluster.waiting import Say
from knarr.kits.system.presence import exists, is_dir
lazy from knarr import _core


def copy(source: str, target: str, given: Mapping[str, Any], say: Say) -> None:
    """Move a cluster's data from a data directory to an etcd, or the reverse.

    given: the flags `--store-...`. Raises Refusal.
    """
    if source.startswith(store_settings.SCHEME) == target.startswith(store_settings.SCHEME):
        raise Refusal(
            "one of --from and --to must be a data directory, and the other one etcd://HOST:PORT", "see --help"
        )
    from_etcd = source.startswith(store_settings.SCHEME)
    config = load(target if from_etcd else source)
    if not config.master:
        raise Refusal(f"{config.data_dir} contains a node, which has no data", "run it on a master")
    if supervisor_of(config) is not None or role_process(config, "server") is not None:
        raise Refusal(f"the cluster in {config.data_dir} is running", "stop all masters first: `knarr down`")
    if from_etcd:
        copy_from_etcd(config, source, given, say)
    else:
        copy_to_etcd(config, target, given, say)


def copy_to_etcd(config: Config, target: str, given: Mapping[str, Any], say: Say) -> None:
    """Copy the embedded store of `config` into etcd, and switch the master to etcd."""
    if config.store:
        raise Refusal(f"the cluster in {config.data_dir} already has its data in {config.store}", "leave it there")
    files: dict[str, Any] = {
        key: str(Path(value).absolute()) for key, value in given.items() if value and key in store_settings.FILES
    }
    prefix = given.get("store_prefix") or config.store_prefix
    moved = validate(
        dataclasses.replace(config, store=target, store_prefix=prefix, store_cluster=secrets.token_hex(8), **files)
    )
    if problem := store_guard.local_file_problem(config):
        raise problem
    begun = time.monotonic()
    try:
        with closing(_core.Store.open(config.paths.store, checkpoint=store_guard.required_checkpoint(config))) as store:
            records, revision, kept = store.copy(store_settings.etcd_connection_settings(moved) | {"known": False})
    except OSError as cause:
        raise Refusal(str(cause), "nothing has changed here; see docs/operating/etcd.md") from None
    earlier = latest_group(config)
    move_store_aside(config)
    if not kept and is_dir(config.paths.history):  # The history refers to the old revisions.
        move_entries(config.paths.history, old_store_path(config) / config.paths.history.name)
    write_private(moved.paths.external, b"")
    group_record.write(moved, GroupRecord(group_record.new_successor_group(moved.store_cluster, earlier)))
    moved.save()
    how = "each with its revision" if kept else "with new revisions, because others use this etcd"
    say(f"{records} records copied and compared in {time.monotonic() - begun:.1f} s, {how}; revision {revision}")
    if not kept:
        say("the history begins anew")
    say(f"start the cluster with `knarr up`; the old data is in {old_store_path(config)}")


def copy_from_etcd(config: Config, source: str, given: Mapping[str, Any], say: Say) -> None:
    """Copy the data of `config` from etcd into its data directory, and switch the master to the embedded store."""
    if not config.store:
        raise Refusal(f"the cluster in {config.data_dir} has an embedded store", "name the other one with --from")
    prefix = given.get("store_prefix") or config.store_prefix
    if set(store_settings.etcd_members(config)).isdisjoint(source.removeprefix(store_settings.SCHEME).split(",")):
        raise Refusal(f"the data of {config.data_dir} is in {config.store}", f"use --from {shlex.quote(config.store)}")
    if prefix != config.store_prefix:
        raise Refusal(f"the data of {config.data_dir} is under {config.store_prefix}", "leave out --store-prefix")
    begun = time.monotonic()
    saved = config.paths.run / "copied"
    saved.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        with closing(_core.Store.connect(store_settings.etcd_connection_settings(config))) as store:
            others = [each["name"] for each in store.members()[1] if each["name"] != config.node_name]
            if others:
                raise Refusal(f"master {', '.join(others)} is running", "stop all masters first: `knarr down`")
            store.save(saved)
            move_store_aside(config)
            new_id = _core.Store.restore(config.paths.store, saved, config.node_name, config.member_address)
            with closing(_core.Store.open(config.paths.store)) as restored:
                differs = store.difference(restored)
            if differs is not None:
                raise Refusal(f"the copy of {differs} differs from the original", "the data in etcd is unchanged")
            revision, records = store.revision(), store.stats()["cluster"]["keys"]
    except OSError as cause:
        raise Refusal(str(cause), "the data in etcd is unchanged") from None
    finally:
        saved.unlink(missing_ok=True)
    with_defaults(config, store_settings.ETCD_FIELDS).save()
    record_new_group(config, group_record.new_successor_group(new_id, latest_group(config)), [])
    took = f"{time.monotonic() - begun:.1f} s"
    say(f"{records} records copied and compared in {took}, each with its revision; revision {revision}")
    say(f"start the cluster with `knarr up`; the old data stays in etcd under {config.store_prefix}")


def latest_group(config: Config) -> Group | None:
    record = group_record.read(config)
    return None if record is None else record.latest


def old_store_path(config: Config) -> Path:
    return config.paths.store.with_name("store.old")


def move_store_aside(config: Config) -> None:
    """Make room for another store. Raises Refusal, OSError."""
    if exists(config.paths.external):
        config.paths.external.unlink()
        config.paths.store.rmdir()
        return
    if exists(old_store_path(config)):
        raise Refusal(f"{old_store_path(config)} exists from an earlier copy", "delete or move it")
    config.paths.store.rename(old_store_path(config))
