"""Goal: a claim gets its own interval of backups, or its owner learns why not. Method: as in test_service.py."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS
from knarr.cluster.refusal import Refusal
from knarr.kits.text.human_time import days_as_hours
from knarr.kits.text.timestamps import format_time
from knarr.settings.volume_settings import parse_interval_min
from knarr.volumes.commands import actions
from knarr.volumes.conventions.backups import (
    DUE_ANNOTATION,
    EVERY_ANNOTATION,
    INTERVAL_ANNOTATION,
    BackupInterval,
    BackupResult,
    verdict,
)
from knarr.volumes.master import schedule, scheduler
from knarr.volumes.master.interval import choose_interval

from tests.support.jumping_clock import EPOCH, on_jumping_clock
from tests.unit.volumes.master.test_service import LOGS, serving, times
from tests.unit.volumes.master.test_service import runners as runners
from tests.unit.volumes.master.world import CLAIM

HOURLY = {"volume_backup_schedule_cron": "0 * * * *"}


@pytest.fixture
def notices(monkeypatch, runners):
    events = []
    monkeypatch.setattr(
        scheduler, "Recorder", lambda *_: SimpleNamespace(record=events.append, flush=lambda: asyncio.sleep(0))
    )
    return events


def ask(world, every, claim=CLAIM):
    namespace, name = claim.split("/")
    world.api.change(
        PERSISTENT_VOLUME_CLAIMS, name, {"metadata": {"annotations": {EVERY_ANNOTATION: every}}}, namespace
    )


@on_jumping_clock
async def test_all_claims_of_a_pod_follow_the_interval_of_one_and_are_checked_hourly(world, notices):
    for claim in (CLAIM, LOGS, "shop/other"):
        world.add_claim(claim)
    world.add_pod(claims=[CLAIM, LOGS])
    ask(world, "5m")
    async with serving(world, **HOURLY):
        await asyncio.sleep(32 * 60)
        assert times(world) == times(world, LOGS) == ["08:05", "08:10", "08:15", "08:20", "08:25", "08:30"]
        assert (times(world, "shop/other"), notices) == (["08:10"], [])
        assert "check" not in world.restic_commands
        await asyncio.sleep(26 * 60)
        assert world.restic_commands.count("check") == 2
        ask(world, None)
        await asyncio.sleep(1)
        assert BackupInterval.of(world.volume()) == BackupInterval()


@pytest.mark.parametrize(
    ("every", "settings", "frozen", "made", "notice"),
    [
        ("often", {}, 0, ["08:10"], "is not a duration"),
        ("1m", {"volume_backup_interval_min": "20m"}, 0, ["08:10", "08:30", "08:50"], "lengthened to 20m, the short"),
        ("5m", {}, 11.5, ["08:05", "08:25", "08:45"], "lengthened to 20m, because the last backup froze"),
        ("5m", {"volume_backup_schedule_cron": "none"}, 0, [], "has no effect"),
    ],
)
@on_jumping_clock
async def test_an_interval_that_is_not_met_is_reported(world, notices, every, settings, frozen, made, notice):
    world.add_claim()
    world.outcome["frozen_seconds"] = frozen
    ask(world, every)
    async with serving(world, **HOURLY | settings):
        await asyncio.sleep(55 * 60)
    assert times(world) == made and world.result().error == ""
    assert [(each.type, each.regarding["name"], notice in each.message) for each in notices] == [
        ("Warning", "data", True)
    ] * 2
    faults = (await actions.list_volumes(world.api, "", ""))["faults"]
    assert [notice in each["message"] for each in faults if each["reason"] == "BackupIntervalNotMet"] == [True]


@pytest.mark.parametrize("text", ["", "0", "0s", "-5m", "5", "5 m", "nan", "1e99h", "9" * 400 + "d", "366d", "\x1b[2J"])
def test_a_bad_value_leaves_the_schedule_in_force(text):
    interval = choose_interval(text, 300, BackupResult())
    assert interval.seconds == 0 and len(interval.notice) < 200


def test_a_lengthened_interval_gives_no_fewer_backups_than_the_schedule():
    def next_after_zero(every, frozen=""):
        return schedule.with_interval(lambda _: 3600, choose_interval(every, 300, BackupResult(frozen=frozen)))(0)

    assert (next_after_zero("5m", "600"), next_after_zero("5m", "3.0"), next_after_zero("2d")) == (3600, 300, 172800)


@pytest.mark.parametrize(("seconds", "late_after"), [(300, 300), (0, 3600), (86400, 3600)])
def test_a_backup_is_late_after_its_interval_or_an_hour(seconds, late_after):
    annotations = {DUE_ANNOTATION: format_time(EPOCH), INTERVAL_ANNOTATION: BackupInterval(seconds).text()}
    volume = {"metadata": {"annotations": annotations}}
    assert [verdict(volume, EPOCH + late_after + more) for more in (0, 1)] == ["none", "overdue"]
    annotations[INTERVAL_ANNOTATION] = json.dumps([1])
    assert BackupInterval.of(volume) == BackupInterval()


@on_jumping_clock
async def test_many_due_backups_of_one_namespace_do_not_hold_up_another(world, notices, runners):
    for number in range(12):
        world.add_claim(f"busy/c{number}")
        ask(world, "5m", f"busy/c{number}")
    world.add_claim()
    runners.seconds = 100
    async with serving(world, **HOURLY):
        await asyncio.sleep(14 * 60)
    assert len(times(world)) == 1


@pytest.mark.parametrize("text", ["4m", "0", "soon"])
def test_the_floor_is_at_least_five_minutes(text):
    with pytest.raises(Refusal, match="5m or more"):
        parse_interval_min(text)


@pytest.mark.parametrize("text", ["1" * 250_000 + "m", "0d" * 100_000 + "5m"], ids=["digits", "parts"])
def test_a_huge_annotation_is_no_duration(text):
    interval = choose_interval(text, 300, BackupResult())
    assert interval.seconds == 0 and "is not a duration" in interval.notice and len(interval.notice) < 200


def test_days_are_found_in_linear_time():
    """In quadratic time, this would take days."""
    digits = "1" * 5_000_000
    assert days_as_hours(f"{digits}.{digits}m1.5d") == f"{digits}.{digits}m36.000000h"
