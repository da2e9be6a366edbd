"""What could make the backups of volumes useless or unsafe, for `knarr status` and `knarr check`."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from knarr.checks.host import Host
from knarr.checks.result import Result, from_finding, ok, warning
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster import identity
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.supervision.processes import role_process
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.kits.objects import Object, annotations_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.settings.parsing import NEVER
from knarr.status.reads import find
from knarr.volumes.conventions.backup_states import state_of
from knarr.volumes.conventions.backups import OVERDUE_SECONDS, BackupResult
from knarr.volumes.conventions.verdicts import claim_ref
from knarr.volumes.master.objects import CREATED
lazy from knarr.status.survey import Survey
lazy from knarr.volumes.master import masters, password, target, tasks
lazy from knarr.volumes.master.location import SAME_HOST_HINT, holder_of
lazy from knarr.volumes.master.storage import open_storage, read_or_none

PASSWORD_BESIDE_BACKUPS: Final = FaultType("PasswordBesideBackups", "warning")
PASSWORD_NOT_SAVED: Final = FaultType("BackupPasswordNotSaved")
PASSWORD_UNKNOWN: Final = FaultType("BackupPasswordUnknown")
BACKUPS_GONE: Final = FaultType("BackupsGone")
NOT_SCHEDULED: Final = FaultType("VolumeBackupNotScheduled")
SAVE_SECONDS_MAX: Final = 86400
TARGET_SECONDS_MAX: Final = 5
_SHOWN: Final = ("BackupsOnSameHost", PASSWORD_BESIDE_BACKUPS.code, "BackupIntervalNotMet")
_SHOWN_MAX: Final = 10


def same_host(survey: Survey) -> list[Finding]:
    """Warn of volumes whose backups are on the same host as the volume. Raises ApiError, Refusal."""
    if not survey.is_ready_master or not survey.volumes.volumes:
        return []
    listing = find(survey.config, CONFIG_MAPS.path(tasks.NAMESPACE, masters.CONFIG_MAP)) or {}
    return masters.same_host_warnings(listing.get("data") or {}, survey.volumes.nodes, survey.volumes.volumes)


def unscheduled(survey: Survey) -> list[Finding]:
    """Report the volumes that have no backup and none scheduled. They would never show as overdue.
    Raises ApiError, Refusal."""
    config = survey.config
    if not survey.is_ready_master or not config.volume_backup_dir or config.volume_backup_schedule_cron == NEVER:
        return []
    controllers = role_process(config, "controllers")
    if controllers is None or controllers.age_seconds() < OVERDUE_SECONDS:  # Backups may just have been turned on.
        return []
    now = time.time()
    found = []
    for volume in (each for each in survey.volumes.volumes if CREATED in annotations_of(each)):
        state = state_of(volume, now)
        age = now - seconds_or_zero(volume["metadata"].get("creationTimestamp"))
        if state and state.verdict == "none" and not state.due and age > OVERDUE_SECONDS:
            claim = f"{state.namespace}/{state.claim}"
            message = f"the claim {claim} has no backup, and none is scheduled"
            hint = f"make one with `knarr volume backup {claim}`, and see {config.paths.log('controllers')}"
            found.append(NOT_SCHEDULED.finding(claim_ref(claim), message, hint))
    return found


def unusable_backups(survey: Survey) -> list[Finding]:
    """The faults that would prevent a restore of the recorded backups. Without this check, only the next backup would
    reveal them.
    Raises ApiError, Refusal.
    """
    if not survey.is_ready_master or not survey.config.volume_backup_dir:
        return []
    return _look_into_target(survey.config, partial(_find_unusable_backups, volumes=survey.volumes.volumes))


def _find_unusable_backups(config: Config, location: str, volumes: Sequence[Object]) -> Iterator[Finding]:
    host = host_ref(config.node_name)
    storage = open_storage(config, location, TARGET_SECONDS_MAX)
    if read_or_none(storage, target.ID_FILE):
        try:
            password.read_password(config, location, storage)
        except password.PasswordUnknown as error:
            message = f"no backup of a volume can be made or restored: {error.message}"
            yield PASSWORD_UNKNOWN.finding(host, message, error.hint)
    elif is_url(location):  # Check a bucket here, because the backup scheduler watches only a directory.
        known = target.known_id(config)
        if known and any(BackupResult.of(each).target == known for each in volumes):
            hint = (
                "create the bucket if it is missing. If it keeps earlier versions, bring those back. Otherwise start"
                " again with `knarr volume backup`"
            )
            yield BACKUPS_GONE.finding(host, f"the backups of volumes are gone from {location}", hint)


def exposed_password(config: Config) -> list[Finding]:
    return _look_into_target(config, _password_findings)


def _look_into_target(config: Config, find_in: Callable[[Config, str], Iterator[Finding]]) -> list[Finding]:
    """Run `find_in` on the backups' target in a thread, because a mount may hang.

    An unreadable target gives no findings here, because its failing backups are reported anyway.
    """
    found: list[Finding] = []

    def look() -> None:
        with suppress(Refusal):
            found.extend(find_in(config, config.volume_backup_dir or ""))

    if config.master and config.volume_backup_dir:
        thread = threading.Thread(target=look, daemon=True)
        thread.start()
        thread.join(2 * TARGET_SECONDS_MAX)
    return list(found)


def _password_findings(config: Config, location: str) -> Iterator[Finding]:
    host = host_ref(config.node_name)
    message = f"the password of the backups of volumes is beside them in {location}, so whoever has them can read them"
    if password.is_file_beside_backups(config):
        hint = "keep a copy away from the cluster, move the file, and name its new path in volume-backup-password-file"
        yield PASSWORD_BESIDE_BACKUPS.finding(host, message, hint)
        return
    storage = open_storage(config, location, TARGET_SECONDS_MAX)
    if read_or_none(storage, password.PASSWORD_FILE) is None:
        return
    note, own = password.read_note(storage), identity.cluster_id(config)
    if own.startswith(identity.COPY_PREFIX) and note.cluster != own:
        return  # This cluster is a copy. Only the original can move the password, so only the original warns.
    hint = password.save_hint(config)
    if not note.created:
        yield PASSWORD_BESIDE_BACKUPS.finding(host, message, hint)
    elif time.time() - note.created < SAVE_SECONDS_MAX:
        yield PASSWORD_BESIDE_BACKUPS.finding(host, message, f"{hint}. After its first day, this is an error")
    else:
        yield PASSWORD_NOT_SAVED.finding(host, message, hint)


def check(config: Config, _host: Host) -> Iterator[Result]:
    if not config.volume_backup_dir:
        return
    if holder_of(config) == config.node_ip:
        message = f"if this host is lost, so are its volumes and all their backups in {config.volume_backup_dir}"
        yield warning(message, SAME_HOST_HINT)
    else:
        yield ok("the backups of volumes are on another machine")
    yield from map(from_finding, exposed_password(config))


def _describe(finding: Finding) -> str:
    text = f"in {finding.object.namespace}, {finding.evidence[0]}" if finding.evidence else finding.message
    return f"{text}; {finding.hint}"


def lines(findings: Sequence[Finding]) -> list[str]:
    shown = [each for each in findings if each.reason in _SHOWN]
    # Sort by reason, so that many findings about tenants' backup intervals cannot push the others off the list.
    shown.sort(key=lambda each: _SHOWN.index(each.reason))
    texts = list(map(_describe, shown[:_SHOWN_MAX]))
    if len(shown) > _SHOWN_MAX:
        texts.append(f"{len(shown) - _SHOWN_MAX} more about backups: see `knarr status --all`")
    return [f"warning     {each}" for each in texts]
