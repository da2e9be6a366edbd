"""Goal: retention, the choice of a restore's source, the schedule and the order of tasks never cost data.
Method: their pure functions, on made-up backups and objects."""

import math
from dataclasses import replace

import pytest
from knarr.cluster.refusal import Refusal
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.volumes.conventions.backups import DUE_ANNOTATION, RESULT_ANNOTATION, BackupResult
from knarr.volumes.master import objects, schedule
from knarr.volumes.master.repository import Snapshot
from knarr.volumes.master.retention import select_expired
from knarr.volumes.master.service import select_runnable
from knarr.volumes.master.sources import Source, choose
from knarr.volumes.master.tasks import Request, State, Task

CLAIM, HOUR = "shop/data", 3600


def snapshot(time: int, **tags: str) -> Snapshot:
    return Snapshot(str(time), time, "n", {"series": "a", "files": "9", "consistency": "frozen"} | tags)


def expired(snapshots: list[Snapshot], retention: int) -> list[str]:
    return sorted(each.id for each in select_expired(snapshots, snapshots[-1].id, retention))


def test_retention_keeps_the_newest_backups() -> None:
    assert expired([snapshot(time) for time in range(1, 6)], 3) == ["1", "2"]


@pytest.mark.parametrize("accident", [{"series": "b"}, {"files": "0"}, {"consistency": "live"}])
def test_backups_after_an_accident_push_out_only_each_other(accident: dict[str, str]) -> None:
    assert expired([snapshot(1), snapshot(2), *(snapshot(time, **accident) for time in (3, 4, 5))], 2) == ["3"]


def test_the_new_backup_stays_although_a_wrong_clock_has_dated_others_later() -> None:
    assert expired([snapshot(8), snapshot(9), snapshot(1)], 1) == ["8"]


def source(
    name: str, time: int, kind: str = "backup", origin: str = "old", note: str = "", cluster: str = "c"
) -> Source:
    return Source(kind, name, CLAIM, "n", time, 0, origin, note, cluster if kind == "backup" else "")


def chosen(wanted: str, *sources: Source) -> str | None:
    found = choose(CLAIM, wanted, sources, "c")
    return found and found.id


def test_a_restore_takes_the_newest_data_or_that_which_is_named() -> None:
    sources = source("first", 1), source("deleted", 3, "bin", note="deleted"), source("second", 2)
    assert [chosen(wanted, *sources) for wanted in ("", "backup", "first", "other")] == [
        "deleted",
        "second",
        "first",
        None,
    ]


def test_a_backup_that_a_wrong_clock_has_dated_later_is_not_the_newest_data() -> None:
    early, deleted = source("early", 9), source("deleted", 3, "bin", note="deleted")
    assert chosen("", replace(early, series="a"), replace(deleted, series="a")) == "deleted"
    assert chosen("", source("future", 1 << 40), source("last", 2)) == "last"


def test_a_repeated_restore_does_not_take_what_the_first_one_replaced() -> None:
    assert chosen("", source("backup", 1), source("replaced", 2, "bin", "empty", "replaced")) == "backup"


@pytest.mark.parametrize(
    "other",
    [source("empty", 2, origin="new"), source("pvc-1", 0, "directory"), source("old", 0, origin="x", cluster="d")],
)
def test_the_user_chooses_between_different_volumes_of_one_name(other: Source) -> None:
    with pytest.raises(Refusal, match="from 2 different volumes"):
        chosen("", source("full", 1), other)


def test_a_copys_backups_of_the_same_data_count_only_if_there_are_no_own() -> None:
    of_copy = source("of-copy", 2, cluster="copy")
    assert (chosen("", source("own", 1), of_copy), chosen("", of_copy)) == ("own", "of-copy")


def hourly(instant: float) -> float:
    return (instant // HOUR + 1) * HOUR


def volume(due: int = 0, **result: str) -> dict:
    annotations = {objects.CREATED: "true", RESULT_ANNOTATION: BackupResult(**result).text()}
    return {
        "metadata": {
            "creationTimestamp": format_time(HOUR),
            "annotations": annotations | ({DUE_ANNOTATION: format_time(due)} if due else {}),
        },
        "spec": {"claimRef": {"namespace": "shop", "name": "data"}},
        "status": {"phase": "Bound"},
    }


def due(of: dict, now: int) -> float:
    return seconds_or_zero(schedule.due_annotation(of, {"metadata": {"name": "data"}}, hourly, "disk", now))


def test_a_backup_is_due_by_the_schedule_and_at_once_in_a_new_target() -> None:
    made, now = format_time(5 * HOUR + 1), 5 * HOUR + 60
    assert due(volume(), HOUR + 1) == HOUR + schedule.FIRST_BACKUP_SECONDS
    assert due(volume(time=made, target="disk"), now) == 6 * HOUR
    assert due(volume(6 * HOUR, time=made, target="another"), now) == now
    assert due(volume(time=format_time(99 * HOUR), target="disk"), now) == now


def test_a_missed_backup_stays_due_since_it_was_first_asked_for() -> None:
    assert due(volume(6 * HOUR, time=format_time(5 * HOUR), target="disk"), 9 * HOUR) == 6 * HOUR
    assert due(volume(), 9 * HOUR) == 9 * HOUR


def test_a_failed_backup_is_repeated_soon_unless_it_only_froze_in_vain() -> None:
    failed, now = format_time(6 * HOUR), 6 * HOUR + 1
    assert schedule.start_time(volume(6 * HOUR, failed=failed, error="full"), hourly, now) == 6 * HOUR + 300
    live = volume(7 * HOUR, id="ab", consistency="live", failed=failed, error="the backup ab may not be consistent")
    assert schedule.start_time(live, hourly, now) == 7 * HOUR
    assert schedule.start_time(volume(), hourly, now) == math.inf


def test_claims_that_share_pods_form_one_group() -> None:
    def pod(*claims: str) -> dict:
        volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
        return {"metadata": {"namespace": "n", "name": "p"}, "spec": {"volumes": volumes}}

    pods = [pod("a", "b", "excluded"), pod("c", "d"), pod("b", "c"), pod("excluded", "e")]
    groups = objects.group_by_pods(["n/a", "n/d", "n/e"], {"n/b", "n/c"}, pods)
    assert groups == [["n/a", "n/b", "n/c", "n/d"], ["n/e"]]


def test_tasks_of_one_claim_run_one_after_another() -> None:
    def task(name: str, claims: str, phase: str = "waiting") -> Task:
        return Task(name, 0, Request("backup", list(claims)), State(phase), False)

    known = [
        task("done", "a", "done"),
        task("waits", "ab"),
        task("runs", "a", "running"),
        task("last", "b"),
        task("free", "c"),
    ]
    assert [each.id for each in select_runnable(known)] == ["runs", "free"]


def test_a_backup_that_hangs_holds_up_only_its_own_namespace_for_long() -> None:
    hanging = [
        Task(name, 0, Request("backup", [f"odd/{name}"], {"scheduled": True}), State("running"), False) for name in "ab"
    ]
    hosts = dict.fromkeys(("odd/a", "odd/b", "odd/c", "shop/data"), "node")
    assert schedule.select_startable(list(hosts), hosts, hanging, 1) == []
    assert schedule.select_startable(list(hosts), hosts, hanging, schedule.TURN_SECONDS) == ["shop/data"]


def test_a_choice_between_two_volumes_says_which_the_claim_has_now() -> None:
    sources = source("empty", 1, origin="accident"), source("real", 2)
    with pytest.raises(Refusal) as refusal:
        choose(CLAIM, "", sources, "c", present_backup="real")
    assert refusal.value.hint.endswith("--from ID: real for the claim's present volume, or another for an earlier one")
