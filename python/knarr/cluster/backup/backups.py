"""Makes one backup in the directory or bucket of backups, and deletes old ones.

Each step is recorded before it is taken, so the next backup finishes or removes what a killed one has left:

    note the name -> write and verify a temp file -> note its size -> rename it -> note it as good -> delete old ones

For S3, the temp file is in the data directory, and the next backup removes an object that was not noted as good:

    write and verify it -> note name and size -> upload it -> read it back -> note it as good -> delete old ones
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from knarr.cluster.backup import backup_state, snapshots
from knarr.cluster.backup.backup_s3 import Bucket
from knarr.cluster.backup.backup_state import Backup, BackupState
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_s3_settings, backup_settings
from knarr.cluster.settings.backup_s3_settings import Url
from knarr.kits.system.paths import make_directory


def create_backup(config: Config) -> Backup:
    """Make a backup. Raises OSError, or a Refusal that `knarr status` then shows too."""
    with snapshots.lock_scratch(config):
        try:
            prefix = backup_settings.bucket_prefix(config)
            return _upload(config, prefix) if prefix else _save_locally(config)
        except (Refusal, OSError) as cause:
            refusal = cause if isinstance(cause, Refusal) else os_error_refusal(cause, config.data_dir)
            with suppress(OSError):  # `knarr status` notices a full disk by itself
                failed = replace(backup_state.read(config), error=refusal.message, hint=refusal.hint)
                backup_state.write(config, replace(failed, failed=time.time()))
            raise refusal from None


def _save_locally(config: Config) -> Backup:
    backup_settings.check_key_exposure(config)
    directory = backup_settings.directory(config)
    make_directory(directory, 0o700)
    state = _resolve_pending_backup(backup_state.read(config))
    backup_settings.require_space(config, directory, state.backups[-1].size if state.backups else 1)
    now = time.time()
    file = Path(_unused_backup_path(config, state, now, str(directory), os.path.lexists))
    backup_state.write(config, replace(state, pending=Backup(str(file), 0, now)))
    with snapshots.write_verified_temp(config, file) as about:
        _require_leader(about)
        backup = Backup(str(file), snapshots.temp_path_of(file).stat().st_size, now)
        backup_state.write(config, replace(state, pending=backup))
        snapshots.publish_temp_file(file)
    # Backups in an earlier directory are left alone.
    backups = (*(each for each in state.backups if Path(each.path).parent == directory and is_intact(each)), backup)
    _apply_retention(config, backups, os.unlink)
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
        if unverified and sizes.get(unverified.path) == unverified.size:
            delete(unverified.path)
        backup = Backup(path, snapshots.temp_path_of(file).stat().st_size, now)
        backup_state.write(config, replace(state, pending=backup))
        bucket.upload(snapshots.temp_path_of(file), backup_s3_settings.parse(path))
    _apply_retention(config, (*(each for each in state.backups if sizes.get(each.path) == each.size), backup), delete)
    return backup


def _require_leader(about: dict[str, Any]) -> None:
    if about.get(snapshots.NO_LEADER):
        hint = "start or reconnect the other masters (`knarr snapshot save FILE` saves what this one has)"
        raise Refusal("this master has no leader, so its data may be out of date", hint)


def _apply_retention(config: Config, backups: tuple[Backup, ...], delete: Callable[[str], None]) -> None:
    backup_state.write(config, BackupState(backups))
    for old in backups[: -config.snapshot_retention]:
        delete(old.path)
    backup_state.write(config, BackupState(backups[-config.snapshot_retention :]))


def _resolve_pending_backup(state: BackupState) -> BackupState:
    if state.pending is None or backup_s3_settings.is_url(state.pending.path):
        return replace(state, pending=None)
    with suppress(OSError):  # its directory may be gone or broken
        snapshots.temp_path_of(Path(state.pending.path)).unlink()
    published = (state.pending,) if state.pending.size and is_intact(state.pending) else ()
    return replace(state, backups=(*state.backups, *published), pending=None)


def is_intact(backup: Backup) -> bool:
    """Whether the backup's file exists and has the recorded size."""
    try:
        return os.lstat(backup.path).st_size == backup.size
    except FileNotFoundError:
        return False


def _unused_backup_path(
    config: Config, state: BackupState, now: float, location: str, exists: Callable[[str], bool]
) -> str:
    """Choose a new path. Recorded paths are never reused, because retention would delete the new file."""
    recorded = {each.path for each in state.backups}
    stem = f"knarr-{config.node_name[:200]}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now))}"
    suffix = ".tar.age" if config.snapshot_recipients else ".tar"
    path, count = os.path.join(location, f"{stem}{suffix}"), 1
    while exists(path) or path in recorded:
        count += 1
        path = os.path.join(location, f"{stem}_{count}{suffix}")
    return path
