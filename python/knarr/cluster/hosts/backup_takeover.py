"""Makes this master take over the volume backups of a lost master. The running backup service picks them up."""

import json
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from knarr.client.protocol import Client
from knarr.cluster.config import DEFAULTS, Config, resolve_config, saved_settings
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_s3_settings
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.settings.volume_backup_settings import FIELDS, POLICY_FIELDS
from knarr.kits.text.wording import command, format_names
from knarr.settings.parsing import NEVER
from knarr.settings.setting import flag_of
from knarr.volumes.master import masters


def settings_for(config: Config, lost: str, entries: Mapping[str, str], given: Mapping[str, Any]) -> Config:
    """This master's settings with the given flags applied. Raises Refusal.

    With a new backup location, this master also gets the lost master's schedule and retention, because a lower
    retention would delete backups.
    entries: see `masters.read_entries`.
    """
    if not given:
        return config
    if not (config.volume_backup_dir or given.get("volume_backup_dir")):
        raise Refusal(f"{flag_of(next(iter(given)))} needs the place of the backups", "add --volume-backup-dir")
    if lost not in entries and (others := sorted(entries.keys() - {config.node_name})):
        message = f"{lost} does not make the backups of volumes; {format_names(others)} does"
        raise Refusal(message, f"run the command on {others[0]}, without the flags for backups")
    inherited = masters.policy_of(entries.get(lost, "")) if "volume_backup_dir" in given else {}
    inherited = {name: value for name, value in inherited.items() if getattr(config, name) == DEFAULTS[name]}
    wanted = resolve_config(config.data_dir, inherited | dict(given))
    if is_url(config.snapshot_dir) and backup_s3_settings.differ(config, wanted):
        message = f"other settings for S3 would also apply to this master's snapshots in {config.snapshot_dir}"
        raise Refusal(message, "leave out the flags --snapshot-s3-..., or run the command on another master")
    uses_s3 = is_url(config.snapshot_dir) or is_url(config.volume_backup_dir)
    if is_url(wanted.volume_backup_dir) and not wanted.snapshot_s3_credentials and not uses_s3:
        message = "the running master does not have the keys for S3 that are in this command's environment"
        raise Refusal(message, "name a file with --snapshot-s3-credentials")
    return _overriding_file(config, wanted)


def _overriding_file(before: Config, wanted: Config) -> Config:
    """Mark the changed settings in `wanted` as overriding the configuration file.

    As with a flag of `knarr up`, the override ends when somebody edits that value in the file.
    """
    changed = [name for name in before.file_fields if getattr(before, name) != getattr(wanted, name)]
    entries = (f"{name}={json.dumps(getattr(before, name))}" for name in changed)
    kept = tuple(name for name in before.file_fields if name not in changed)
    return replace(wanted, file_fields=kept, overridden=(*before.overridden, *entries))


def warnings(before: Config, wanted: Config, lost: str, entries: Mapping[str, str]) -> Iterator[str]:
    """The warnings about the new settings. wanted: the result of `settings_for`."""
    if lost not in entries or not wanted.volume_backup_dir:
        return
    location = masters.location_of(entries[lost])
    if wanted.volume_backup_dir != before.volume_backup_dir:
        if not masters.policy_of(entries[lost]):
            yield f"the schedule and retention of {lost} are unknown; this master will use {_describe_policy(wanted)}"
    elif location != wanted.volume_backup_dir:
        yield f"{lost} made its backups in {location}; to use those, name them with --volume-backup-dir"


def _describe_policy(config: Config) -> str:
    return ", ".join(f"{flag_of(name)[2:]}: {getattr(config, name)}" for name in POLICY_FIELDS)


def no_backups_error(config: Config, lost: str, entries: Mapping[str, str]) -> Refusal:
    """Why this master, which has no `volume-backup-dir`, cannot restore the lost host's claims."""
    if others := sorted(entries.keys() - {lost, config.node_name}):
        message = f"only {format_names(others)} can read the backups of volumes"
        return Refusal(message, f"run this command on {others[0]}. If that is lost too, begin with it")
    if lost not in entries:
        hint = "if there are some, name them with --volume-backup-dir. Otherwise remove it without --restore"
        return Refusal(f"{lost} has volumes, and no master makes backups of volumes", hint)
    location = masters.location_of(entries[lost])
    if is_url(location):
        flags = f"--volume-backup-dir {shlex.quote(location)} --snapshot-s3-credentials FILE"
        cure = f"add {flags}, and its other --snapshot-s3- flags"
    else:
        cure = "mount that disk or a copy of it here, and add --volume-backup-dir DIR"
    hint = f"{cure}. If {lost} had a --volume-backup-password-file, add that flag too, with your copy"
    return Refusal(f"{lost} made the backups of volumes, in {location}, and this master does not have them", hint)


async def take_over(client: Client, config: Config, lost: str) -> None:
    """Save the settings, and act in place of the lost master. The call can be repeated. Raises OSError, ApiError."""
    with lock_directory(config.paths.data_dir):
        saved = saved_settings(config.data_dir)
        if any(saved.get(name, DEFAULTS[name]) != getattr(config, name) for name in FIELDS):
            config.save()
    await masters.replace_entry(client, lost, config)


def describe_duty(config: Config, lost: str, entries: Mapping[str, str]) -> str:
    """Who makes the backups once the lost host is gone. config: from `settings_for`."""
    others = sorted(entries.keys() - {lost, config.node_name})
    if config.volume_backup_dir:
        policy = _describe_policy(config)
        who = " or ".join(sorted([config.node_name, *others]))
        when = " only on request," if config.volume_backup_schedule_cron == NEVER else ""
        return f"From now on, {who} makes the backups of volumes{when} in {config.volume_backup_dir} ({policy})."
    if others:
        return f"From now on, {' or '.join(others)} makes the backups of volumes."
    if lost not in entries:
        return "Nobody makes backups of volumes, as before."
    again = command("knarr host remove {} --restore --volume-backup-dir PLACE", lost)
    return f"warning: from now on, nobody makes backups of volumes. To let this master make them, run `{again}`"
