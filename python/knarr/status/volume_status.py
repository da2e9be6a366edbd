"""The backups of the cluster's local volumes in `knarr status`."""

import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from knarr.client.errors import NotFound
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster.api import admin_client
from knarr.cluster.api.admin_client import SECONDS_MAX
from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.kits.text.human_time import duration
from knarr.kits.text.wording import command
from knarr.settings.parsing import NEVER
from knarr.status.master_status import PATH as MASTERS_PATH
from knarr.status.volume_survey import VolumeSurvey
from knarr.volumes.conventions.backup_states import WORST_FIRST, VolumeBackupState, state_of
from knarr.volumes.master.objects import host_name

if TYPE_CHECKING:
    from knarr.status.document import Master, VolumeBackup, VolumeBackups

BACKUPS_STOPPED: Final = FaultType("VolumeBackupsStopped")
LISTED_MAX: Final = 100  # volumes in the JSON
SHOWN_MAX: Final = 10  # volumes in the text
_TARGETS: Final = CONFIG_MAPS.path("kube-system", "knarr-volume-backups")
_TURN_ON: Final = "set `volume-backup-dir` on a master, and restart it"
_COUNTED_AS: Final = {
    "failing": "FAILING",
    "overdue": "OVERDUE",
    "none": "without a backup",
    "good": "backed up",
    "excluded": "excluded",
}


def status(config: Config, masters: Sequence[Master], survey: VolumeSurvey) -> VolumeBackups:
    """Summarize the backups: the number of volumes per verdict, and the most urgent volumes.

    Empty if there are no volumes. masters: the masters as `master_status` describes them. Raises ApiError, Refusal.
    """
    now = time.time()
    states = sorted(_states(survey, now), key=VolumeBackupState.urgency)
    if not states:
        return {}
    owners = _masters_that_back_up(config)
    working = {config.node_name, *(each["name"] for each in masters if not each["problem"])}
    stall = _why_backups_have_stopped(owners, masters) if working.isdisjoint(owners) else ""
    counts = Counter(each.verdict for each in states)
    gone = {each.host for each in states if each.host} - set(map(host_name, survey.nodes))
    listed = sorted(states, key=lambda each: each.host not in gone)[:LISTED_MAX]
    return {
        "masters": owners,
        "stalled": stall,
        "counts": {verdict: counts[verdict] for verdict in WORST_FIRST},
        "volumes": [_describe_volume(each, each.host in gone, now) for each in listed],
    }


def stopped_backups(config: Config, survey: VolumeSurvey) -> list[Finding]:
    """Report a fault if every master that made backups has left the cluster. Raises ApiError, Refusal."""
    if config.volume_backup_dir or not _expects_backups(config, _states(survey, time.time())):
        return []
    owners = _masters_that_back_up(config)
    listed = admin_client.call(config, "GET", MASTERS_PATH, seconds=SECONDS_MAX).get("masters") if owners else None
    if not _have_all_owners_left(owners, listed or ()):
        return []
    message = f"no backups of volumes are made, because {owners[0]} has left the cluster"
    hint = f"{_takeover_hint(owners[0])}. To keep the earlier backups, PLACE is their disk or bucket"
    return [BACKUPS_STOPPED.finding(host_ref(owners[0]), message, hint)]


def _states(survey: VolumeSurvey, now: float) -> list[VolumeBackupState]:
    return [state for volume in survey.volumes if (state := state_of(volume, now))]


def _expects_backups(config: Config, states: Sequence[VolumeBackupState]) -> bool:
    """Whether any backup is scheduled.

    The volumes' due times are not enough to tell: a restored copy of a cluster keeps the original's due times, although
    its schedule is `none`.
    """
    return config.volume_backup_schedule_cron != NEVER and any(each.due for each in states)


def _takeover_hint(lost: str) -> str:
    return command("run `knarr host remove {} --restore --volume-backup-dir PLACE` on a master", lost)


def _masters_that_back_up(config: Config) -> list[str]:
    names: set[str] = set()
    with suppress(NotFound):
        names.update(admin_client.call(config, "GET", _TARGETS, seconds=SECONDS_MAX).get("data") or ())
    if config.volume_backup_dir:  # this host may not have registered yet
        names.add(config.node_name)
    return sorted(names)


def _have_all_owners_left(owners: Sequence[str], masters: Sequence[Master]) -> bool:
    return bool(owners and masters) and not any(each["name"] in owners for each in masters)


def _why_backups_have_stopped(owners: Sequence[str], masters: Sequence[Master]) -> str:
    if not owners:
        return f"backups of volumes are off; to turn them on, {_TURN_ON}"
    if _have_all_owners_left(owners, masters):
        return f"no backups are made, because {owners[0]} has left the cluster; {_takeover_hint(owners[0])}"
    return f"no master that backs up volumes works; start {' or '.join(owners)}, or {_TURN_ON}"


def _describe_volume(state: VolumeBackupState, is_stranded: bool, now: float) -> VolumeBackup:
    summary = _summarize(state, now)
    if is_stranded:
        summary += f"; its node {state.host} has LEFT: see `knarr why -A`"
    return {
        "claim": f"{state.namespace}/{state.claim}",
        "volume": state.volume,
        "state": state.verdict,
        "summary": summary,
        "ageSeconds": max(0, int(now - state.made)) if state.made else None,
        "consistency": state.result.consistency,
        "error": state.result.error,
        "hint": state.result.hint,
    }


def _summarize(state: VolumeBackupState, now: float) -> str:
    newest = state.describe_newest(now)
    match state.verdict:
        case "failing":
            return f"{newest}; FAILING: {state.result.error}"
        case "overdue":
            return f"{newest}; OVERDUE by {duration(now - state.due)}"
        case "excluded":
            return f"{newest}; excluded"
    return newest


def lines(backups: VolumeBackups) -> list[str]:
    if "counts" not in backups:
        return []
    counts = backups["counts"]
    total = sum(counts.values())
    summary = ", ".join(f"{count:,} {_COUNTED_AS[verdict]}" for verdict, count in counts.items() if count)
    details = [f"{each['claim']}: {each['summary']}" for each in backups["volumes"][:SHOWN_MAX]]
    if total > SHOWN_MAX:
        details.append(f"and {total - SHOWN_MAX:,} more: see `knarr volume list`")
    if backups["stalled"]:
        details.append(backups["stalled"])
    return [
        f"volumes     {total:,} local ({summary})",
        *(f"            {each}" for each in details),
    ]
