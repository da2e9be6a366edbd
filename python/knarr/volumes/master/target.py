"""The backup target: the directory or bucket that holds the volume backups. `volume-backup-dir` names it.

    knarr.id            a random id. It distinguishes the target from an empty mount point, and from other targets
    replaced.id         the id that this place had before it was emptied
    restic.password, password.json    see password.py
    NAMESPACE/CLAIM/    a repository of restic

These files cannot collide with a namespace's directory, because no namespace has a dot in its name. Everything here
blocks, and raises Refusal.
"""

import secrets
import shlex
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from knarr.cluster.config import Config
from knarr.cluster.paths import write_private
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.kits.system.paths import read_if_present
from knarr.volumes.master.password import create_password, read_password
from knarr.volumes.master.storage import Storage, open_storage, read_or_none

ID_FILE: Final = "knarr.id"
REPLACED_FILE: Final = "replaced.id"
TURN_ON: Final = (
    "on a master, set volume-backup-dir to a directory or to s3://BUCKET/PREFIX, and restart that master;"
    " see docs/guides/volume-backups.md"
)


@dataclass(frozen=True, slots=True)
class Target:
    location: str
    id: str
    storage: Storage
    password: str = field(repr=False)
    password_source: str

    def claims(self) -> list[str]:
        """The claims that may have a repository."""
        return _claims_in(self.storage)

    def has_held(self, target_id: str) -> bool:
        """Whether this place has held the target with this id, now or before it was emptied."""
        return target_id == self.id or target_id.encode() == read_or_none(self.storage, REPLACED_FILE)


def open_target(config: Config, create: bool) -> Target | None:
    """Open this master's target. Returns None if the target has never been used and `create` is false."""
    if not (location := config.volume_backup_dir):
        raise Refusal("backups of volumes are off", TURN_ON)
    storage = open_storage(config, location)
    storage.directories("")  # A missing bucket or a wrong key must not look like a missing file.
    found = read_or_none(storage, ID_FILE)
    if found is None and not is_url(location) and known_id(config):
        marker = shlex.quote(f"{location}/{ID_FILE}")
        hint = f"mount it on {config.node_name}. If it is a new disk, create that directory and run `touch {marker}`"
        raise Refusal(f"the disk of {location} (volume-backup-dir) is not mounted, or was replaced", hint)
    is_new = not found and not _claims_in(storage)
    if is_new and not create:
        return None
    if not found and create:
        if not is_new:
            # Fail here if there is no password: this may be the wrong directory, which must not get an id.
            read_password(config, location, storage)
        found = _initialize(config, location, storage, is_new)
    password, source = read_password(config, location, storage)
    target_id = (found or b"").decode(errors="replace").strip()[:32]
    if found and read_if_present(config.paths.volume_backup_target) != (record := f"{target_id} {location}".encode()):
        with suppress(OSError):  # A full data directory must not prevent a restore.
            write_private(config.paths.volume_backup_target, record)
    return Target(location, target_id, storage, password, source)


def known_id(config: Config) -> str:
    """The id that this master has last seen in its `volume-backup-dir`; "" if it has never opened that location."""
    target_id, _, location = read_if_present(config.paths.volume_backup_target).decode(errors="replace").partition(" ")
    return target_id if location == config.volume_backup_dir else ""


def _initialize(config: Config, location: str, storage: Storage, is_new: bool) -> bytes:
    """Write the id and, for a new target, its password. Returns the id."""
    try:
        if not is_url(location):
            Path(location).mkdir(0o700, exist_ok=True)
    except FileNotFoundError:
        raise Refusal(f"{Path(location).parent} does not exist", "mount its disk, or create it") from None
    except OSError as cause:
        raise os_error_refusal(cause, location) from None
    if is_new and not config.volume_backup_password_file:
        create_password(config, storage)
    if replaced := known_id(config):
        storage.write(REPLACED_FILE, replaced.encode())
    storage.write(ID_FILE, f"{secrets.token_hex(8)}\n".encode())
    return storage.read(ID_FILE)


def _claims_in(storage: Storage) -> list[str]:
    namespaces = (name for name in storage.directories("") if name.replace("-", "").isalnum())
    return [f"{namespace}/{name}" for namespace in namespaces for name in storage.directories(namespace)]
