"""Checks `--volume-backup-dir` and its password file against this host."""

import dataclasses
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_s3_settings
from knarr.cluster.settings.host_config import DEFAULTS, Config
from knarr.cluster.settings.unchecked import as_config
from knarr.kits.system.bounded_read import read_file
from knarr.kits.text.decoding import decode_text

PLACE_FIELDS: Final = ("volume_backup_dir", "volume_backup_password_file")
POLICY_FIELDS: Final = tuple(
    name for name in DEFAULTS if name.startswith("volume_backup_") and name not in PLACE_FIELDS
)
FIELDS: Final = (*PLACE_FIELDS, *POLICY_FIELDS, *backup_s3_settings.FIELDS)
"""What `knarr host remove --restore` can change while the master runs."""


def with_saved_values(config: Config, saved: Mapping[str, Any]) -> Config:
    """The settings of a running process, with the `FIELDS` that were saved since it started."""
    values = {name: saved[name] for name in FIELDS if name in saved}
    if dataclasses.replace(config, **values) == config:
        return config
    origins: dict[str, Any] = {name: tuple(saved.get(name, ())) for name in ("file_fields", "overridden")}
    return dataclasses.replace(config, **values, **origins)


def check_changes(config: Config, saved: Mapping[str, Any]) -> None:
    """Raises Refusal for new values that cannot work.

    Unchanged values pass, so that a master can start without the backups' disk.
    """
    before = as_config(saved)
    location = config.volume_backup_dir
    password_file = config.volume_backup_password_file
    if password_file and password_file != before.volume_backup_password_file:
        read_password_file(password_file)
    if not location:
        return
    if backup_s3_settings.is_url(location):
        backup_s3_settings.parse(location)
        if location != before.volume_backup_dir or backup_s3_settings.differ(config, before):
            backup_s3_settings.require_library()
            backup_s3_settings.load_access(backup_s3_settings.from_config(config))
    elif location != before.volume_backup_dir:
        _check_directory(config, Path(location))


def _check_directory(config: Config, directory: Path) -> None:
    flag = f"--volume-backup-dir {directory}"
    if Path(os.path.realpath(directory)).is_relative_to(os.path.realpath(config.data_dir)):
        raise Refusal(f"{flag} is in the data directory, and would be deleted with it", "name one on another disk")
    if os.path.lexists(directory) and not os.path.isdir(directory):
        raise Refusal(f"{flag} is not a directory", "name another one")
    if not os.path.isdir(directory.parent):
        raise Refusal(f"{flag}: {directory.parent} does not exist", "mount its disk, or create it")


def read_password_file(path: str) -> str:
    """Read the password of the backups from a file. Raises Refusal."""
    try:
        return parse_password(read_file(path), path)
    except OSError as cause:
        raise Refusal(
            f"--volume-backup-password-file {path} cannot be read: {cause.strerror}", "name a readable file"
        ) from None


def parse_password(text: bytes, source: str) -> str:
    """Like restic, this ignores white space around the password. Raises Refusal."""
    with suppress(UnicodeDecodeError):
        password = decode_text(text).strip()
        if password and "\0" not in password:
            return password
    raise Refusal(f"{source} has no password", "write one into it, as text in UTF-8")
