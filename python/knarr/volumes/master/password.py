"""Creates, stores and finds the password of the volume backups.

A password that only the cluster knows could be lost with the cluster, which would make every backup unreadable. So it
moves into a Secret only when the owner confirms having saved a copy. Until then:

- A bucket gets neither the password nor a backup, because it may be impossible to erase the password there.
- A directory has the password beside the backups. So has a bucket that release 0.6 began to use.

Two files in the target tell where the password is:

    restic.password     the password, until it has moved
    password.json       a `Note`. A target of release 0.5 has none

Everything here blocks, and raises Refusal.
"""

import base64
import json
import os
import re
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from knarr.client.errors import AlreadyExists, NotFound
from knarr.client.resources import SECRETS
from knarr.cluster import identity
from knarr.cluster.api.admin_client import SECONDS_MAX, call, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.paths import write_private
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.settings.volume_backup_settings import parse_password, read_password_file
from knarr.kits.objects import name_of
from knarr.kits.system.paths import read_if_present
from knarr.volumes.conventions.backups import PASSWORD_SECRET_PREFIX
from knarr.volumes.master.storage import Storage, read_or_none

PASSWORD_FILE: Final = "restic.password"
NOTE_FILE: Final = "password.json"
PASSWORD_FLAG: Final = "--volume-backup-password-file"
NAMESPACE: Final = "kube-system"
_LABEL: Final = "knarr.dev/volume-password"


class PasswordUnknown(Refusal):
    """The password is missing from its place, although that place can be read."""


class PasswordNotSaved(Refusal):
    """A new bucket cannot be used until the owner has confirmed a copy of the password."""


class Note(NamedTuple):
    created: int = 0
    cluster: str = ""  # the id of the cluster that created the password
    secret: str = ""  # the name of the password's Secret, once the password has moved
    is_erased: bool = False  # whether the target is known to keep no version of the password


def read_note(storage: Storage) -> Note:
    with suppress(ValueError, TypeError, KeyError, OverflowError):
        saved = json.loads(read_or_none(storage, NOTE_FILE) or b"")
        secret = saved["secret"] if _is_password_secret(saved["secret"]) else ""
        return Note(int(saved["created"]), str(saved["cluster"]), secret, saved.get("is_erased") is True)
    return Note()


def _write_note(storage: Storage, note: Note) -> None:
    storage.write(NOTE_FILE, json.dumps(note._asdict()).encode())


def create_password(config: Config, storage: Storage) -> None:
    """Create a target's password.

    A new or emptied target gets the password that the owner has saved, if any, so the owner's copy stays valid.
    """
    if read_note(storage).secret:  # The password may have moved to a Secret before the first backup.
        return
    if not (secret := _newest_secret(config)) and read_or_none(storage, PASSWORD_FILE) is None:
        if is_url(config.volume_backup_dir):
            message = f"no backup goes to {config.volume_backup_dir} until you have saved the password of the backups"
            raise PasswordNotSaved(message, save_hint(config))
        storage.create(PASSWORD_FILE, _generate())
    is_erased = read_or_none(storage, PASSWORD_FILE) is None
    _write_note(storage, Note(int(time.time()), identity.cluster_id(config), secret, is_erased))


def save_hint(config: Config) -> str:
    return (
        f"on {config.node_name}, print it with `knarr volume password`, save it away from the cluster, and then enter"
        " your copy with `knarr volume password --saved`"
    )


def unsaved_password(config: Config) -> str:
    """The password that a new bucket will get. No backup depends on it yet, so only this master keeps it."""
    path = config.paths.unsaved_password
    if not read_if_present(path):
        write_private(path, _generate())
    return parse_password(path.read_bytes(), str(path))


def _generate() -> bytes:
    return f"{secrets.token_urlsafe(32)}\n".encode()


def _newest_secret(config: Config) -> str:
    with translate_api_errors("cannot look for a saved password"):
        listed = call(config, "GET", f"{SECRETS.path(NAMESPACE)}?labelSelector={_LABEL}", seconds=SECONDS_MAX)["items"]
    saved = [
        (each["metadata"]["creationTimestamp"], name_of(each)) for each in listed if _is_password_secret(name_of(each))
    ]
    return max(saved, default=("", ""))[1]


def _is_password_secret(secret: str) -> bool:
    return bool(re.fullmatch(f"{PASSWORD_SECRET_PREFIX}[0-9a-f]+", secret))


def read_password(config: Config, location: str, storage: Storage) -> tuple[str, str]:
    """The password, and where it is from."""
    if path := config.volume_backup_password_file:
        with _translate_errors():
            return read_password_file(path), path
    source = f"{location.rstrip('/')}/{PASSWORD_FILE}"
    if (text := read_or_none(storage, PASSWORD_FILE)) is not None:
        with _translate_errors():
            return parse_password(text, source), source
    if not (name := read_note(storage).secret):
        hint = f"check that volume-backup-dir is the directory of the backups itself, or set {PASSWORD_FLAG}"
        raise PasswordUnknown(f"the password of the backups is unknown, because there is no {source}", hint)
    source = f"the Secret {NAMESPACE}/{name}"
    with translate_api_errors(f"cannot read {source}"), suppress(NotFound):
        data = call(config, "GET", SECRETS.path(NAMESPACE, name), seconds=SECONDS_MAX).get("data") or {}
        return parse_password(base64.b64decode(data.get("password", "")), source), source
    hint = f"enter your copy with `knarr volume password --saved` on {config.node_name}, or set {PASSWORD_FLAG}"
    message = f"the password of the backups in {location} is unknown, because this cluster lacks {source}"
    raise PasswordUnknown(message, hint)


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except Refusal as refusal:
        raise PasswordUnknown(refusal.message, refusal.hint) from None


def is_file_beside_backups(config: Config) -> bool:
    """Whether `volume-backup-password-file` is in the backups' directory."""
    file, directory = config.volume_backup_password_file, config.volume_backup_dir
    return bool(file and directory and Path(os.path.realpath(file)).is_relative_to(os.path.realpath(directory)))


def move_to_secret(config: Config, storage: Storage, password: str) -> None:
    """Move the password into a Secret.

    The caller has checked the password. The password's file stays until `erase`, so an interruption loses nothing.
    """
    note = read_note(storage)
    name = note.secret or PASSWORD_SECRET_PREFIX + secrets.token_hex(4)
    data = {"password": base64.b64encode(password.encode()).decode()}
    metadata = {"name": name, "labels": {_LABEL: "true"}}
    # Make the Secret immutable, because nothing would notice an edit before the next backup.
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data, "immutable": True}
    with translate_api_errors("cannot store the password"):
        try:
            call(config, "POST", SECRETS.path(NAMESPACE), secret, seconds=SECONDS_MAX)
        except AlreadyExists:
            if call(config, "GET", SECRETS.path(NAMESPACE, name), seconds=SECONDS_MAX).get("data") != data:
                call(config, "DELETE", SECRETS.path(NAMESPACE, name), seconds=SECONDS_MAX)
                call(config, "POST", SECRETS.path(NAMESPACE), secret, seconds=SECONDS_MAX)
    if not note.secret:
        is_erased = read_or_none(storage, PASSWORD_FILE) is None
        _write_note(storage, note._replace(secret=name, is_erased=is_erased))
    config.paths.unsaved_password.unlink(missing_ok=True)


def erase(storage: Storage) -> None:
    """Erase the password from the target, once it has moved. The Refusal says what stays."""
    note = read_note(storage)
    if note.is_erased and read_or_none(storage, PASSWORD_FILE) is None:
        return
    try:
        storage.erase(PASSWORD_FILE)
    except Refusal as refusal:
        message = f"the cluster has the password, but it is not erased from the backups' place: {refusal.message}"
        raise Refusal(message, refusal.hint) from None
    _write_note(storage, note._replace(is_erased=True))
