"""Makes one backup in the directory or bucket of backups, and deletes old ones.

Each step is recorded before it is taken, so the next backup can finish or clean up after a killed backup:

    note the name -> write and verify a temp file -> note its size -> rename it -> note it as good -> delete old ones

For S3, the temp file is in the data directory, and the next backup removes an object that was not noted as good:

    write and verify it -> note name and size -> upload it -> read it back -> note it as good -> delete old ones

While backups to `snapshot-dir` fail, one backup for each scheduled time goes into the data directory instead.
"""

import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from knarr.cluster import identity
from knarr.cluster.backup import backup_state, snapshots
from knarr.cluster.backup.backup_s3 import Bucket, ObjectExists
from knarr.cluster.backup.backup_state import DISK_MARKER, Backup, BackupState, is_intact
from knarr.cluster.backup.snapshot_file import About
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_s3_settings, backup_settings
from knarr.cluster.settings.backup_s3_settings import Url
from knarr.kits.system.paths import make_directory, sync_directory
from knarr.kits.system.presence import exists
from knarr.settings.parsing import parse_schedule


def create_backup(config: Config) -> Backup:
    """Make a backup. Raises OSError or Refusal. `knarr status` shows the Refusal too."""
    with snapshots.lock_scratch(config):
        try:
            prefix = backup_settings.bucket_prefix(config)
            made = _upload(config, prefix) if prefix else _save_locally(config)
        except (Refusal, OSError) as cause:
            refusal = cause if isinstance(cause, Refusal) else os_error_refusal(cause, config.data_dir)
            # On a full disk the failure cannot be recorded, but `knarr status` notices a full disk by itself.
            with suppress(OSError):
                failed = replace(backup_state.read(config), error=refusal.message, hint=refusal.hint)
                backup_state.write(config, replace(failed, failed=time.time()))
            if fallback := _save_fallback(config):
                raise Refusal(refusal.message, f"{refusal.hint}. Meanwhile there is {fallback.path}") from None
            raise refusal from None
        _expire_fallbacks(config)
        return made


def _save_fallback(config: Config) -> Backup | None:
    """Make a backup in the data directory, or reuse one made after the last scheduled time. Returns None on failure."""
    if backup_settings.target(config) == str(config.paths.backups):
        return None
    try:
        made = backup_state.read(config, fallback=True).backups
        if made and backup_settings.is_scheduled(config) and is_intact(made[-1]):
            following = parse_schedule(config.snapshot_schedule_cron).after(int(made[-1].taken)) or 0
            if made[-1].taken <= time.time() < following:
                return made[-1]
        return _save_locally(replace(config, snapshot_dir=None), fallback=True)
    except Refusal, OSError:  # The caller reports the first failure, which often has the same cause.
        return None


def _expire_fallbacks(config: Config) -> None:
    """Delete the fallback backups that are not among the newest `snapshot-retention` backups. Raises OSError."""
    if not exists(config.paths.fallback_state):
        return
    fallbacks = _resolve_pending_backup(backup_state.read(config, fallback=True)).backups
    by_age = sorted((*fallbacks, *backup_state.read(config).backups), key=lambda each: each.taken)
    kept = tuple(each for each in fallbacks if each in by_age[-config.snapshot_retention :])
    for old in fallbacks:
        if old not in kept and is_intact(old):
            os.unlink(old.path)
    backup_state.write(config, BackupState(kept), fallback=True)


def _save_locally(config: Config, fallback: bool = False) -> Backup:
    backup_settings.check_key_exposure(config)
    directory = backup_settings.directory(config)
    state = _resolve_pending_backup(backup_state.read(config, fallback))
    backup_state.require_mounted_disk(config, state)
    make_directory(directory, 0o700)
    backup_settings.require_space(config, directory, state.backups[-1].size if state.backups else 1)
    if directory != config.paths.backups and not exists(directory / DISK_MARKER):
        (directory / DISK_MARKER).touch(0o600)
        sync_directory(directory)
    now = time.time()
    file = Path(_unused_backup_path(config, state, now, str(directory), os.path.lexists))
    backup_state.write(config, replace(state, pending=Backup(str(file), 0, now)), fallback)
    with snapshots.write_verified_temp(config, file) as about:
        _require_leader(about)
        backup = Backup(str(file), snapshots.temp_path_of(file).stat().st_size, now)
        backup_state.write(config, replace(state, pending=backup), fallback)
        snapshots.publish_temp_file(file)
    # Backups in a previously configured directory are left alone.
    backups = (*(each for each in state.backups if Path(each.path).parent == directory and is_intact(each)), backup)
    _apply_retention(config, backups, os.unlink, fallback)
    return backup


def _upload(config: Config, prefix: Url) -> Backup:
    backup_settings.check_key_exposure(config, uploading=True)
    bucket = Bucket(prefix.bucket, backup_s3_settings.from_config(config))

    def delete(path: str) -> None:
        bucket.delete(backup_s3_settings.parse(path))

    sizes = {each.path: each.size for each in bucket.objects(prefix)}
    state, now = backup_state.read(config), time.time()
    unverified, state = state.pending, _resolve_pending_backup(state)
    path = _unused_backup_path(config, state, now, str(prefix), sizes.__contains__)
    file = config.paths.snapshot_scratch / "upload"
    with snapshots.write_verified_temp(config, file) as about:
        _require_leader(about)
        if unverified and sizes.get(unverified.path) in (0, unverified.size):
            delete(unverified.path)
        backup = Backup(path, snapshots.temp_path_of(file).stat().st_size, now)
        backup_state.write(config, replace(state, pending=backup))
        try:
            bucket.upload(snapshots.temp_path_of(file), backup_s3_settings.parse(path))
        except ObjectExists:
            # The object belongs to another writer. Reset `pending`, so that the next backup does not delete the object.
            backup_state.write(config, state)
            raise
    _apply_retention(config, (*(each for each in state.backups if sizes.get(each.path) == each.size), backup), delete)
    return backup


def _require_leader(about: About) -> None:
    if about.get("noLeader"):
        hint = "start or reconnect the other masters (`knarr snapshot save FILE` saves what this one has)"
        raise Refusal("this master has no leader, so its data may be out of date", hint)


def _apply_retention(
    config: Config, backups: tuple[Backup, ...], delete: Callable[[str], None], fallback: bool = False
) -> None:
    backup_state.write(config, BackupState(backups), fallback)
    for old in backups[: -config.snapshot_retention]:
        delete(old.path)
    backup_state.write(config, BackupState(backups[-config.snapshot_retention :]), fallback)


def _resolve_pending_backup(state: BackupState) -> BackupState:
    if state.pending is None or backup_s3_settings.is_url(state.pending.path):
        return replace(state, pending=None)
    with suppress(OSError):  # the backup's directory may be gone or broken
        snapshots.temp_path_of(Path(state.pending.path)).unlink()
    published = (state.pending,) if state.pending.size and is_intact(state.pending) else ()
    return replace(state, backups=(*state.backups, *published), pending=None)


def _unused_backup_path(
    config: Config, state: BackupState, now: float, location: str, is_taken: Callable[[str], bool]
) -> str:
    """Choose a new path. Recorded paths are never reused, because retention would delete the new file."""
    recorded = {each.path for each in state.backups}
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now))
    stem = f"knarr-{config.node_name[:180]}-{stamp}-{identity.cluster_id(config)}"
    suffix = ".tar.age" if config.snapshot_recipients else ".tar"
    path, count = os.path.join(location, f"{stem}{suffix}"), 1
    while is_taken(path) or path in recorded:
        count += 1
        path = os.path.join(location, f"{stem}_{count}{suffix}")
    return path


def cluster_id_in_name(path: str) -> str:
    """The cluster's id in the name of a backup; "" for other files, and for backups of releases up to 0.4."""
    found = re.search(rf"[0-9]Z-({identity.PATTERN})(_[0-9]+)?\.tar(\.age)?$", path)
    return found[1] if found else ""
