"""Goal: thinning keeps the newest backups, the reach of the schedule, and whole groups. Method: series of snapshots."""

import random

import pytest
from knarr.volumes.master.repository import Snapshot
from knarr.volumes.master.retention import periods_of, select_expired, select_expired_groups

HOUR, DAY, YEAR = 3600, 86400, 365 * 86400
START = 1_800_000_000
DEFAULT = "0 */12 * * *"


def snapshot(time, **tags):
    return Snapshot(str(time), time, "n", {"series": "a", "files": "9", "consistency": "frozen"} | tags)


def kept_after(times, retention=28, cron=DEFAULT):
    """The times that remain if each backup is followed by thinning."""
    kept, periods = [], periods_of(cron)
    for time in times:
        kept.append(snapshot(time))
        expired = {each.id for each in select_expired(kept, str(time), retention, periods)}
        kept = [each for each in kept if each.id not in expired]
    return [each.time for each in kept]


@pytest.mark.parametrize(("cron", "step"), [(DEFAULT, 12 * HOUR), ("@daily", DAY), ("@every 50h", 50 * HOUR)])
def test_a_schedule_alone_keeps_as_many_as_the_retention(cron, step):
    times = range(START, START + 60 * step, step)
    assert kept_after(times, cron=cron) == list(times[-28:])


@pytest.mark.parametrize(("cron", "days"), [(DEFAULT, 2), ("*/5 * * * *", 2), ("none", 2), ("@every 72h", 12)])
def test_a_short_interval_does_not_shorten_the_reach(cron, days):
    times = range(START, START + 20 * DAY, 600)
    kept = kept_after(times, 5, cron)
    assert kept[-5:] == list(times[-5:]) and len(kept) <= 4 * 5
    assert times[-1] - kept[0] >= days * DAY


def test_many_backups_by_hand_push_out_no_scheduled_one():
    scheduled = [START + number * 12 * HOUR for number in range(28)]
    assert set(scheduled) < set(kept_after([*scheduled, *range(scheduled[-1] + 1, scheduled[-1] + 100)]))


@pytest.mark.parametrize("seed", range(5))
def test_whatever_a_count_would_keep_stays(seed):
    times = sorted(random.Random(seed).sample(range(START, START + 9 * DAY), 200))
    assert set(times[-7:]) <= set(kept_after(times, 7))


@pytest.mark.parametrize("jump", [YEAR, -YEAR])
def test_a_clock_that_jumps_deletes_no_more_than_one_backup_does(jump):
    before = [START + number * 12 * HOUR for number in range(28)]
    assert set(before[1:]) <= set(kept_after([*before, START + jump]))


def test_backups_dated_in_the_future_do_not_push_out_later_ones():
    wrong = [START + YEAR + number * DAY for number in range(3)]
    right = [START + number * DAY for number in range(3)]
    assert kept_after([*wrong, *right], 3) == [*wrong, *right]


def together(time, claims="n/a+n/b", **tags):
    return snapshot(time, group=f"g{time}", claims=claims, **tags)


def expired_together(newest, **snapshots):
    by_claim = {f"n/{name}": own for name, own in snapshots.items()}
    chosen = select_expired_groups(by_claim, {f"n/{name}": snapshots[name][-1].id for name in newest}, 1, [])
    return {claim[2:]: [each.time for each in expired] for claim, expired in chosen.items()}


def test_a_moment_stays_in_all_claims_while_one_keeps_it():
    full = [together(1), together(2), together(3)]
    once_empty = [together(1, files="0"), *full[1:]]
    assert expired_together("ab", a=full, b=once_empty) == {"a": [2], "b": [2]}


def test_a_claim_that_is_no_longer_backed_up_keeps_its_partners():
    own = [together(1), together(2), together(3, "n/a"), together(4, "n/a")]
    assert expired_together("a", a=own, b=own[:2]) == {"a": [1, 3]}
    assert expired_together("a", a=own, b=[]) == {"a": [1, 2, 3]}
    assert expired_together("a", a=own) == {"a": [3]}  # b cannot be read


def test_the_masters_moment_counts_instead_of_the_nodes_time():
    assert (snapshot(5, moment="9").moment, snapshot(5).moment) == (9, 5)
    assert snapshot(1, claims="n/a+../x+n/..").claims == {"n/a"}
