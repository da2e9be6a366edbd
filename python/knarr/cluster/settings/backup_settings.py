"""The flags `--snapshot-...`: when a master makes backups, where it stores them, and which keys encrypt them."""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_s3_settings
from knarr.cluster.settings.host_config import Config
from knarr.cluster.settings.unchecked import as_config
from knarr.settings.parsing import NEVER
from knarr.settings.setting import OFF

STORE_RESERVE_BYTES: Final = 64 << 20
"""The space that a backup leaves free on the store's disk, because a full disk stops the store."""


def check(config: Config) -> None:
    """Raises Refusal for invalid flags."""
    bucket_prefix(config)
    backup_s3_settings.check_server(config.snapshot_s3_endpoint, config.snapshot_s3_region)
    paths = config.paths
    if any(map(directory(config).is_relative_to, (paths.store, paths.pki, paths.run, paths.agent, paths.logs))):
        raise Refusal(f"--snapshot-dir {config.snapshot_dir} is a directory that knarr uses", "name another one")


def check_changes(config: Config, saved: Mapping[str, Any]) -> None:
    """Raises Refusal if the S3 settings have changed, and the S3 library or the access keys are missing.

    Unchanged settings are not checked, so that the cluster still starts. `knarr status` reports what is missing.
    """
    before = as_config(saved)
    if bucket_prefix(config) and (
        config.snapshot_dir != before.snapshot_dir or backup_s3_settings.differ(config, before)
    ):
        backup_s3_settings.require_library()
        backup_s3_settings.load_access(backup_s3_settings.from_config(config))


def require_encryption_for_new_bucket(config: Config, saved: Mapping[str, Any], given: Mapping[str, Any]) -> None:
    """Raises Refusal if snapshots are about to go to another bucket unencrypted, unless the user asks for that.

    A bucket that is in use passes, because an upgrade or a restore must not end a cluster's backups.
    """
    is_new = config.master and bucket_prefix(config) and config.snapshot_dir != saved.get("snapshot_dir")
    if is_new and not config.snapshot_recipients and given.get("snapshot_recipients") not in (OFF, (OFF,)):
        hint = (
            "create a key with `knarr snapshot keygen backup.key`, keep that file away from the cluster, and set"
            f" snapshot-recipients to the key that it prints. To upload them unencrypted, set it to {OFF}"
        )
        raise Refusal(f"whoever can read the snapshots in {config.snapshot_dir} would control the cluster", hint)


def is_scheduled(config: Config) -> bool:
    return config.master and config.snapshot_schedule_cron != NEVER


def directory(config: Config) -> Path:
    """The local directory of backups. With S3, this is the default directory, which may hold earlier backups."""
    return Path(config.snapshot_dir) if config.snapshot_dir and not bucket_prefix(config) else config.paths.backups


def bucket_prefix(config: Config) -> backup_s3_settings.Url | None:
    """The S3 URL that backups are uploaded to; None for a local directory. Raises Refusal."""
    location = config.snapshot_dir or ""
    return backup_s3_settings.parse(location) if backup_s3_settings.is_url(location) else None


def target(config: Config) -> str:
    """The directory or S3 URL that backups go to. Raises Refusal."""
    return str(bucket_prefix(config) or directory(config))


def require_space(config: Config, target: Path, size: int) -> None:
    """Raises Refusal unless `target` has room for a snapshot of this size, and the data directory has room for a trial
    restore. Raises OSError."""
    data_dir = config.paths.data_dir
    needed = {data_dir: 3 * size + STORE_RESERVE_BYTES}
    if os.stat(target).st_dev == os.stat(data_dir).st_dev:
        needed[data_dir] += size
    else:
        needed[target] = size
    for path, count in needed.items():
        require_free_bytes(path, count)


def require_free_bytes(path: Path, count: int) -> None:
    """Raises Refusal unless this many bytes are free there. Raises OSError."""
    if (free := shutil.disk_usage(path).free) < count:
        message = f"{path}: no space left: {free >> 10} KiB are free, and a snapshot needs {(count >> 10) + 1} KiB"
        raise Refusal(message, "free some space there")


def check_key_exposure(config: Config, uploading: bool = False) -> None:
    """Raises Refusal if the Secrets' key is kept outside the data directory, but a backup would copy the key there.

    An unencrypted backup does that if it is stored in the data directory, or is staged there for an upload.
    """
    key, data_dir = config.encryption_provider_config, config.paths.data_dir.resolve()
    moved = key is not None and not Path(key).resolve().is_relative_to(data_dir)
    if moved and not config.snapshot_recipients and (uploading or directory(config).resolve().is_relative_to(data_dir)):
        message = "a backup would copy the key of --encryption-provider-config into the data directory"
        raise Refusal(message, "set --snapshot-recipients" + ("" if uploading else ", or a --snapshot-dir elsewhere"))
