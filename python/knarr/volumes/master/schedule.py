"""When each volume's next backup is due. Everything here is pure."""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from knarr.client.protocol import Object
from knarr.kits.objects import annotations_of
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.volumes.conventions.backups import EXCLUDED, BackupInterval, BackupResult, due_time
from knarr.volumes.master import objects
from knarr.volumes.master.interval import Interval, pause_after
from knarr.volumes.master.tasks import Task

FIRST_BACKUP_SECONDS: Final = 600  # A new volume is backed up after this delay, or at an earlier scheduled run.
RETRY_SECONDS: Final = 300
SETTLE_SECONDS: Final = 3.0  # After a task has ended, the watch of volumes needs a moment to show its result.
PARALLEL_BACKUPS: Final = 2  # the most backups at once, on different nodes
TURN_SECONDS: Final = 120.0
"""A backup that has run this long no longer keeps others waiting, so one tenant's hook or data cannot stop them."""
NAMESPACE_BACKUPS_MAX, BACKUPS_MAX = 2, 12

After = Callable[[float], float]
"""Gives the first scheduled time after a given time."""


def with_interval(after: After, interval: Interval) -> After:
    """The schedule of one claim.

    A claim may get a longer interval than it asked for. That extra time never delays a backup beyond the next run of
    the cluster's schedule.
    """
    if not interval.seconds:
        return after
    return lambda instant: min(instant + interval.seconds, max(instant + interval.asked, after(instant)))


def due_annotation(volume: Object, claim: Object | None, after: After | None, target: str, now: float) -> str | None:
    """The value of `knarr.dev/backup-due`.

    after: None without a schedule. target: the target's id, or "" if it is unknown.
    """
    if claim is None or not objects.claim_of(volume):
        return None
    if objects.is_excluded(claim):
        return EXCLUDED
    if after is None or objects.CREATED not in annotations_of(volume):
        return None
    result, stamped = BackupResult.of(volume), due_time(volume)
    made = seconds_or_zero(result.time)
    if made and made <= now and target in ("", result.target):
        due = after(made)
    else:  # There is no backup in this target, or the clock was wrong.
        created = min(seconds_or_zero(volume["metadata"].get("creationTimestamp")), now)
        due = min(created + FIRST_BACKUP_SECONDS, after(created))
        # A move or a restore creates a new PersistentVolume. It inherits the due time, or knows its data's last backup.
        due = min(due, stamped or math.inf, after(made) if made else math.inf)
    # Do not backdate the due time: a backup counts as late only from the moment when it was first requested.
    if due < now:
        due = stamped if due <= stamped <= now else now
    return format_time(due)


def start_time(volume: Object, after: After, now: float) -> float:
    """When to start the next backup of a volume whose annotations are up to date. after: the cluster's schedule."""
    if not (due := due_time(volume)):
        return math.inf
    result = BackupResult.of(volume)
    failed = seconds_or_zero(result.failed)
    # Do not retry a backup whose only fault is that it is inconsistent. Each retry would freeze the pods in vain.
    is_only_live = result.consistency == "live" and result.id in result.error and due > failed
    if not result.error or failed > now or is_only_live:
        return due
    # Do not retry early: damage does not go away, and each new check reads the whole repository.
    if result.is_damaged:
        return after(failed)
    pause = pause_after(result) if BackupInterval.of(volume).seconds else 0  # A retry freezes the pods too.
    return min(failed + max(RETRY_SECONDS, pause), after(failed))


def by_turn(starts: Mapping[str, float], turns: Mapping[str, int], now: float) -> list[str]:
    """The due claims, beginning with the namespace that has waited longest.

    This order keeps a tenant with many or frequent backups from delaying other tenants.
    turns: for each namespace, the sequence number of its last backup.
    """
    due = (claim for claim, start in starts.items() if start <= now)
    return sorted(due, key=lambda claim: (turns.get(objects.split_claim(claim)[0], 0), starts[claim]))


def select_startable(due: Sequence[str], hosts: Mapping[str, str], known: Sequence[Task], now: float) -> list[str]:
    """The claims of `due` whose backup may start now. hosts: the node of each claim."""
    busy = [task for task in known if not task.has_ended or 0 <= now - task.state.ended < SETTLE_SECONDS]
    running = [task for task in busy if task.request.is_scheduled and not task.has_ended]
    in_turn = [task for task in running if abs(now - task.created) < TURN_SECONDS]
    if len(in_turn) >= PARALLEL_BACKUPS or len(running) >= BACKUPS_MAX:
        return []
    busy_claims = {claim for task in busy for claim in task.request.claims}
    busy_hosts = {hosts.get(claim) for task in in_turn for claim in task.request.claims}
    by_namespace = Counter(objects.split_claim(task.request.claims[0])[0] for task in running)
    free = (claim for claim in due if claim not in busy_claims and hosts[claim] not in busy_hosts)
    return [claim for claim in free if by_namespace[objects.split_claim(claim)[0]] < NAMESPACE_BACKUPS_MAX]
