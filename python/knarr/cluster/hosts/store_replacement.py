"""Replaces a host's store, history and identity. They are moved to `replaced/TIME`; nothing else is touched."""

import datetime
import itertools
import os
import shutil
from pathlib import Path
from typing import Final

from knarr.cluster.config import Config
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import LOST_AND_FOUND
from knarr.cluster.settings import host_config
from knarr.kits.system.paths import make_directory, sync_directory
from knarr.kits.system.presence import exists, is_dir, is_file

RESTORED_HISTORY: Final = "history.restored"  # In `replaced/TIME`: the history of a restore that was undone.


def move_store_and_keys_aside(config: Config) -> Path | None:
    """Move the contents of `history`, `store` and `pki` aside, except for files that a setting names.

    The group record stays, so that a master does not start until it has a store again.
    Returns the directory that has the moved contents; None if there was nothing to move. Raises OSError.
    """
    paths = config.paths
    folders = [each for each in (paths.history, paths.store, paths.pki) if is_dir(each) and any(_entries(each))]
    if not folders:
        return None
    aside = _new_directory(paths.replaced)
    for file in (paths.config, paths.config_copy, paths.synced_settings, paths.group, paths.masters, paths.invitation):
        if is_file(file):
            shutil.copy2(file, aside)
    named = [getattr(config, each.field) for each in host_config.HOST if each.type == "path"]
    kept = [Path(each) for each in named if each and each != config.encryption_provider_config]
    for folder in folders:
        move_entries(folder, aside / folder.name, kept)
    paths.invitation.unlink(missing_ok=True)
    return aside


def bring_back_history(paths: Paths, kept: Path) -> None:
    """After the store was moved back from `kept`, move its history back too. This can be repeated. Raises OSError."""
    restored, earlier = kept / RESTORED_HISTORY, Paths(kept).history
    if not exists(restored):
        moving = restored.with_suffix(".part")
        make_directory(moving, 0o700)
        if is_dir(paths.history):
            move_entries(paths.history, moving)
        moving.rename(restored)
    if is_dir(earlier):
        move_entries(earlier, paths.history)


def move_entries(source: Path, target: Path, kept: list[Path] | None = None) -> None:
    """Move the entries of `source` into `target` one by one, because either directory may be a mount.

    The files in `kept` are copied instead. Raises OSError.
    """
    make_directory(target, 0o700)
    for entry in _entries(source):
        if entry in (kept or ()):
            shutil.copy2(entry, target)
        else:
            shutil.move(entry, target / entry.name, copy_function=_copy_durably)
    sync_directory(target)
    sync_directory(source)


def _entries(folder: Path) -> list[Path]:
    return sorted(each for each in folder.iterdir() if each.name != LOST_AND_FOUND)


def _copy_durably(source: str, target: str) -> None:
    shutil.copy2(source, target)
    with open(target, "rb") as file:
        os.fsync(file.fileno())


def _new_directory(parent: Path) -> Path:
    make_directory(parent, 0o700)
    stamp = f"{datetime.datetime.now(datetime.UTC):%Y%m%dT%H%M%SZ}"
    names = itertools.chain([stamp], (f"{stamp}-{number}" for number in itertools.count(2)))
    path = next(parent / name for name in names if not exists(parent / name))
    make_directory(path, 0o700)
    return path
