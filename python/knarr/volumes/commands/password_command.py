"""`knarr volume password`, on a master that makes the backups. Everything here blocks, and raises Refusal."""

import asyncio
from contextlib import suppress

from knarr.client.errors import NotFound
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster import identity
from knarr.cluster.api.admin_client import SECONDS_MAX, call, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.volume_backup_settings import parse_password
from knarr.volumes.master import masters, password, tasks
from knarr.volumes.master.password import PASSWORD_FILE
from knarr.volumes.master.repository import Repository
from knarr.volumes.master.results import RepositoryDamaged
from knarr.volumes.master.storage import open_storage, read_or_none
from knarr.volumes.master.target import TURN_ON, Target, open_target


def show(config: Config) -> str:
    """The password. A new target gets one now, so that the owner can save it before the first backup."""
    _require_location(config)
    try:
        target = open_target(config, True)
    except password.PasswordNotSaved:
        return password.unsaved_password(config)
    assert target is not None
    return target.password


def confirm(config: Config, copy: str) -> str:
    """Verify the owner's copy of the password, then move the password into a Secret. Returns a message for the user."""
    location = _require_location(config)
    storage = open_storage(config, location)
    note, beside = password.read_note(storage), read_or_none(storage, PASSWORD_FILE)
    if password.is_file_beside_backups(config):
        hint = "copy it to another directory, name that in volume-backup-password-file, and restart this master"
        raise Refusal(f"this master reads the password from {config.volume_backup_password_file}", hint)
    # If the password has moved to a Secret, this cluster may lack that Secret. So first check whether the owner's copy
    # opens a repository.
    if beside is None and note.secret and not config.volume_backup_password_file:
        target = Target(location, "", storage, copy, "your input")
        try:
            is_proven = asyncio.run(_opens_a_repository(config, target))
        except Refusal as refusal:
            raise Refusal(refusal.message, "check your copy, and enter it again") from None
        if not is_proven:
            _require_equal(copy, show(config))
    else:
        _require_equal(copy, show(config))
    if beside is not None:
        _require_equal(copy, parse_password(beside, f"{location}/{PASSWORD_FILE}"))
        _require_no_other_reader(config, note)
    elif config.volume_backup_password_file:
        if note.created or note.secret:  # The password was once here, so versions of it may be.
            password.erase(storage)
        return f"Your copy is right. The password is not in {location}."
    password.move_to_secret(config, storage, copy)
    password.erase(storage)
    return f"The password is now in this cluster, and not in {location}. If the cluster is lost, you need your copy."


def _require_location(config: Config) -> str:
    if config.volume_backup_dir:
        return config.volume_backup_dir
    if names := sorted(_entries(config)):
        raise Refusal("this master does not make the backups of volumes", f"run the command on {names[0]}")
    raise Refusal("backups of volumes are off", TURN_ON)


def _require_equal(copy: str, right: str) -> None:
    if copy != right:
        raise Refusal("that is not the password of the backups", "`knarr volume password` prints it; save it again")


async def _opens_a_repository(config: Config, target: Target) -> bool:
    """Whether the password opens a repository; False if there is none to try. Raises Refusal for a wrong password."""
    for claim in target.claims():
        with suppress(RepositoryDamaged):
            if await (repository := Repository(config, target, claim)).exists():
                await repository.snapshots()
                return True
    return False


def _require_no_other_reader(config: Config, note: password.Note) -> None:
    """Raises Refusal if this cluster is a restored copy, because the original still needs the password file."""
    own = identity.cluster_id(config)
    if own.startswith(identity.COPY_PREFIX) and note.cluster != own:
        raise Refusal("this cluster is a restored copy, and the backups are not its own", "run it in the original")


def _entries(config: Config) -> dict[str, str]:
    with translate_api_errors("cannot find the masters that make backups"), suppress(NotFound):
        path = CONFIG_MAPS.path(tasks.NAMESPACE, masters.CONFIG_MAP)
        return dict(call(config, "GET", path, seconds=SECONDS_MAX).get("data") or {})
    return {}
