"""Lets `knarr snapshot` take a path or an s3:// URL. Each `s3` argument has the `--snapshot-s3-...` settings."""

import os
import shlex
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from knarr.cluster.backup import snapshots
from knarr.cluster.backup.backup_s3 import Bucket
from knarr.cluster.backup.backup_state import Backup
from knarr.cluster.backup.snapshot_file import About
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_settings
from knarr.cluster.settings.backup_s3_settings import Url, is_url, parse
from knarr.kits.system.presence import is_file


def save(config: Config, location: str, s3: Mapping[str, Any]) -> About:
    """Save a snapshot to a path or an s3:// URL, and return its description. Raises Refusal, OSError."""
    if not is_url(location):
        return snapshots.save(config, Path(location))
    url = _object_url(location)
    bucket, file = Bucket(url.bucket, s3), config.paths.snapshot_scratch / "upload"
    with snapshots.lock_scratch(config):
        backup_settings.check_key_exposure(config, uploading=True)
        if any(each.path == str(url) for each in bucket.objects(url.parent)):
            raise Refusal(f"{url} exists", "name a new object")
        with snapshots.write_verified_temp(config, file) as about:
            bucket.upload(snapshots.temp_path_of(file), url)
    return about


@contextmanager
def local_file(location: str, s3: Mapping[str, Any]) -> Iterator[Path]:
    """Yield a local path for a snapshot, after downloading it if `location` is a URL. Raises Refusal, OSError."""
    if not is_url(location):
        yield Path(location)
        return
    url = _object_url(location)
    bucket = Bucket(url.bucket, s3)
    with tempfile.TemporaryDirectory(prefix="knarr-download-") as scratch:
        file = Path(scratch, "snapshot")
        try:
            bucket.download(url, file)
        except OSError as cause:
            refusal = os_error_refusal(cause, scratch)
            raise Refusal(refusal.message, f"{refusal.hint}, or set TMPDIR to another directory") from None
        try:
            yield file
        except Refusal as error:
            raise Refusal(*(text.replace(str(file), str(url)) for text in (error.message, error.hint))) from None


def list_backups(location: str, s3: Mapping[str, Any]) -> list[Backup]:
    """The files in a directory or below a prefix, oldest first, except partial ones. Raises Refusal, OSError."""
    if is_url(location):
        prefix = parse(location)
        backups = Bucket(prefix.bucket, s3).objects(prefix)
    else:
        with os.scandir(location) as entries:
            files = [each for each in entries if is_file(each) and not each.name.startswith(".")]
        backups = [Backup(each.path, each.stat().st_size, each.stat().st_mtime) for each in files]
    return sorted(backups, key=lambda each: (each.taken, each.path))


def _object_url(location: str) -> Url:
    url = parse(location)
    if not url.key or location.endswith("/"):
        hint = f"add the snapshot's name; `knarr snapshot list {shlex.quote(str(url))}` shows what is there"
        raise Refusal(f"{location} does not name an object", hint)
    return url
