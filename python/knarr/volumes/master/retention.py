"""Which backups stay. Everything here is pure.

With the retention N, a claim keeps its N newest backups. It also keeps the first backup in each of the last N hours,
N half days and N periods of the schedule. Periods without a backup are not counted, and the current time is not used.
So a pause in the backups, or a clock that jumps ahead, does not make extra backups expire.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from knarr.settings.parsing import NEVER, parse_schedule
from knarr.volumes.master.repository import Snapshot

TIER_SECONDS: Final = (3600, 12 * 3600)

Period = Callable[[float], float]
"""Gives the same value for all times in one period."""


def periods_of(cron: str) -> list[Period]:
    periods = [_fixed_period(seconds) for seconds in TIER_SECONDS]
    if cron == NEVER:
        return periods
    schedule = parse_schedule(cron)
    if "@every" in cron:  # `@every` has no fixed times, only an interval, so use periods of that length.
        return [*periods, _fixed_period(schedule.after(0) or 1)]
    return [*periods, lambda time: schedule.after(int(time)) or 0]


def _fixed_period(seconds: int) -> Period:
    return lambda time: time // seconds


def select_expired(
    snapshots: Iterable[Snapshot], newest: str, retention: int, periods: Sequence[Period] = ()
) -> list[Snapshot]:
    """The snapshots that expire now that the snapshot `newest` exists.

    A snapshot expires only if it matches `newest` in three ways: its series, whether it is empty, and whether it is
    consistent. So backups made after an accident cannot push out the backups made before.
    """
    by_id = {snapshot.id: snapshot for snapshot in snapshots}
    if (made := by_id.pop(newest, None)) is None:
        return []
    alike = sorted((each for each in by_id.values() if _comparison_key(each) == _comparison_key(made)), key=_order)
    # If some snapshots seem newer than the new one, a clock was or is wrong. Apply the retention to the earlier and the
    # later snapshots separately.
    earlier = [each for each in alike if each.moment <= made.moment]
    later = alike[len(earlier) :]
    kept = _select_kept([*earlier, made], retention, periods) | _select_kept(later, retention, periods)
    return [each for each in alike if each.id not in kept]


def _comparison_key(snapshot: Snapshot) -> tuple[object, ...]:
    tags = snapshot.tags
    return tags.get("series"), tags.get("files") == "0", tags.get("consistency") == "live"


def _order(snapshot: Snapshot) -> tuple[float, float]:
    return snapshot.moment, snapshot.time


def _select_kept(oldest_first: Sequence[Snapshot], retention: int, periods: Sequence[Period]) -> set[str]:
    kept = {each.id for each in oldest_first[-retention:]}
    for period in periods:
        firsts: dict[float, str] = {}
        for snapshot in oldest_first:
            firsts.setdefault(period(snapshot.moment), snapshot.id)
        kept.update(list(firsts.values())[-retention:])
    return kept


def select_expired_groups(
    snapshots: Mapping[str, Sequence[Snapshot]], newest: Mapping[str, str], retention: int, periods: Sequence[Period]
) -> dict[str, list[Snapshot]]:
    """The expired snapshots of the claims in `newest`.

    Snapshots that were made together all stay as long as one of them is kept, because a restore needs them all.

    snapshots: by claim, oldest first. It also includes the other claims that were backed up with those in `newest`. A
    claim is missing if its snapshots could not be read. Such a claim is assumed to keep all its snapshots.
    """
    expired = {
        claim: select_expired(own, newest.get(claim) or own[-1].id, retention, periods) if own else []
        for claim, own in snapshots.items()
    }
    kept = {each.tags.get("group") for claim, own in snapshots.items() for each in own if each not in expired[claim]}

    def is_needed(snapshot: Snapshot) -> bool:
        return "group" in snapshot.tags and (snapshot.tags["group"] in kept or not snapshot.claims <= snapshots.keys())

    return {claim: [each for each in expired.get(claim, ()) if not is_needed(each)] for claim in newest}
