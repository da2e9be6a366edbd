"""The backups of this master in `knarr status`."""

import os
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from knarr.cluster import identity
from knarr.cluster.backup import backup_state
from knarr.cluster.backup.backup_state import Backup, BackupState
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_s3_settings, backup_settings
from knarr.cluster.settings.backup_s3_settings import Url
from knarr.cluster.supervision.processes import role_process
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.kits.system.presence import exists, is_dir
from knarr.kits.text.human_time import duration
from knarr.status.findings import from_problem
lazy from knarr.cluster.backup.backup_s3 import Bucket

if TYPE_CHECKING:
    from knarr.status.document import BackupFile, Backups

DIRECTORY_SECONDS_MAX: Final = 10
BUCKET_SECONDS_MAX: Final = 5
BACKUP_FAILING: Final = FaultType("ClusterBackupFailing")


def status(config: Config) -> Backups | None:
    """The state of this master's backups; None on a node."""
    if not config.master:
        return None
    state = backup_state.read(config)
    now = time.time()
    server = role_process(config, "server")
    last = state.backups[-1] if state.backups else None
    due = failure = None
    is_gone = False
    prefix = backup_settings.bucket_prefix(config)
    if backup_settings.is_scheduled(config):
        started = now - server.age_seconds() if server else now
        current = backup_state.last_in_target(config, state)
        if prefix:
            failure, is_gone = _inspect_bucket(config, state, prefix)
        else:
            failure = _directory_problem(config, state)
            is_gone = not failure and current is not None and not os.path.lexists(current.path)
        due = backup_state.next_backup_time(config, state, started, now, current is None or is_gone)
        if failure is None and state.error:
            failure = Refusal(
                f"the last backup failed: {state.error}", f"{state.hint}; then make one with `knarr snapshot save`"
            )
        if failure is None and is_gone:
            failure = Refusal("the last backup was deleted or moved", "make a new one with `knarr snapshot save`")
        if failure is None and backup_state.is_overdue(config, state, started, now):
            failure = Refusal(f"the backup is {duration(now - due)} late", f"see {config.paths.log('server')}")
    fallbacks = backup_state.read(config, fallback=True).backups
    is_fallback_newer = bool(fallbacks) and fallbacks[-1].taken > (state.succeeded or 0)
    return {
        "clusterId": identity.cluster_id(config),
        "directory": backup_settings.target(config),
        "schedule": config.snapshot_schedule_cron,
        "encrypted": bool(config.snapshot_recipients),
        "last": _describe(last, now) if last else None,
        "fallback": _describe(fallbacks[-1], now) if is_fallback_newer else None,
        "lastIsGone": is_gone,
        "nextInSeconds": None if due is None else max(0, int(due - now)),
        "problem": {"message": failure.message, "hint": failure.hint} if failure else None,
    }


def _describe(backup: Backup, now: float) -> BackupFile:
    return {"file": backup.path, "bytes": backup.size, "ageSeconds": max(0, int(now - backup.taken))}


def _directory_problem(config: Config, state: BackupState) -> Refusal | None:
    """Check the backup directory. A thread does it, because a network file system may block forever."""
    directory = backup_settings.directory(config)
    outcomes: list[Refusal | None] = []

    def inspect() -> None:
        last = state.backups[-1] if state.backups else None
        try:
            backup_settings.check_key_exposure(config)
            backup_state.require_mounted_disk(config, state)
            existing = next(each for each in (directory, *directory.parents) if exists(each))
            if not is_dir(existing) or not os.access(existing, os.W_OK):
                raise Refusal(f"{existing} is not a writable directory", "change that, or --snapshot-dir")
            backup_settings.require_space(config, existing, last.size if last else 1)
            outcomes.append(None)
        except (Refusal, OSError) as cause:
            refusal = cause if isinstance(cause, Refusal) else os_error_refusal(cause, directory)
            outcomes.append(Refusal(f"no backup can be made: {refusal.message}", refusal.hint))

    thread = threading.Thread(target=inspect, daemon=True)
    thread.start()
    thread.join(DIRECTORY_SECONDS_MAX)
    return (
        outcomes[0] if outcomes else Refusal(f"no backup can be made: {directory} does not respond", "check its mount")
    )


def _inspect_bucket(config: Config, state: BackupState, prefix: Url) -> tuple[Refusal | None, bool]:
    """What is wrong with the bucket now, and whether the last backup is gone from it."""
    last = state.backups[-1] if state.backups else None
    try:
        backup_s3_settings.require_library()
        backup_settings.check_key_exposure(config, uploading=True)
        backup_settings.require_space(config, config.paths.data_dir, last.size if last else 1)
        if config.snapshot_s3_credentials is None:  # the keys are in the server's environment, which may not be ours
            return None, False
        stored = Bucket(prefix.bucket, backup_s3_settings.from_config(config), BUCKET_SECONDS_MAX).objects(prefix)
    except (Refusal, OSError) as cause:
        refusal = cause if isinstance(cause, Refusal) else os_error_refusal(cause, config.data_dir)
        return Refusal(f"no backup can be made: {refusal.message}", refusal.hint), False
    current = backup_state.last_in_target(config, state)
    return None, current is not None and all(each.path != current.path for each in stored)


def lines(backups: Backups | None) -> list[str]:
    if backups is None:
        return []
    last = backups["last"]
    due = backups["nextInSeconds"]
    gone = ", which is GONE" if backups["lastIsGone"] else ""
    parts = [f"{duration(last['ageSeconds'])} ago, {last['file']}{gone}" if last else "none yet"]
    parts.append("FAILING" if backups["problem"] else "not scheduled" if due is None else f"next in {duration(due)}")
    shown = [f"backup      {parts[0]} ({parts[1]})"]
    if fallback := backups["fallback"]:
        shown.append(f"            {duration(fallback['ageSeconds'])} ago, {fallback['file']} (only on this host)")
    return [*shown, f"cluster id  {backups['clusterId'] or 'unknown'}"]


def faults(backups: Backups | None, host: ObjectRef) -> Iterator[Finding]:
    return from_problem(BACKUP_FAILING, host, backups["problem"] if backups else None)
