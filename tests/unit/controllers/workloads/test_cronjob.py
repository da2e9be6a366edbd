"""Goal: a CronJob creates exactly one Job at each time of its schedule, whatever fails. Method: times that
crontab(5) and Kubernetes' own parser agree on; a table of decisions on plain dicts; and a check that nothing is
written between two times."""

import random
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import CRON_JOBS, JOBS
from knarr.controllers.workloads import cronjob
from knarr.kits.cron import Schedule, latest_due_run

from tests.unit.controllers.support import START, World
from tests.unit.controllers.workloads.test_job_failures import step_refusing

KEY = "default/c"
DONE = {"type": "Complete", "status": "True"}


def instant(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


@pytest.mark.parametrize(
    ("schedule", "zone", "after", "times"),
    [
        ("*/15 * * * *", "UTC", "2026-01-01T00:07:30Z", ["2026-01-01T00:15:00Z", "2026-01-01T00:30:00Z"]),
        ("0 0 1 * *", "UTC", "2026-01-31T00:00:00Z", ["2026-02-01T00:00:00Z", "2026-03-01T00:00:00Z"]),
        ("30 6 * * 1-5", "UTC", "2026-01-02T06:30:00Z", ["2026-01-05T06:30:00Z", "2026-01-06T06:30:00Z"]),
        # if both day fields are given, one match is enough
        ("0 0 13 * 5", "UTC", "2026-02-07T00:00:00Z", ["2026-02-13T00:00:00Z", "2026-02-20T00:00:00Z"]),
        ("0 0 29 2 *", "UTC", "2026-01-01T00:00:00Z", ["2028-02-29T00:00:00Z"]),
        ("@every 90s", "UTC", "2026-01-01T00:00:05Z", ["2026-01-01T00:01:35Z", "2026-01-01T00:03:05Z"]),
        ("0 9 * * *", "America/New_York", "2026-03-07T15:00:00Z", ["2026-03-08T13:00:00Z", "2026-03-09T13:00:00Z"]),
        # 2:30 does not exist on the day when the clocks go forward
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T02:00:00Z", ["2026-03-30T00:30:00Z"]),
        # and exists twice on the day when they go back
        (
            "30 2 * * *",
            "Europe/Berlin",
            "2026-10-24T12:00:00Z",
            ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z", "2026-10-26T01:30:00Z"],
        ),
        # midnight does not exist where the clocks go forward at that time
        ("0 12 * * *", "America/Santiago", "2026-09-05T17:00:00Z", ["2026-09-06T15:00:00Z"]),
        # Kubernetes' parser gets the next two wrong: it skips the day without a midnight, and runs at 3:40
        ("30 2 * * sun", "Asia/Beirut", "2026-03-28T09:00:00Z", ["2026-03-28T23:30:00Z"]),
        ("*/20 3 * * *", "Australia/Lord_Howe", "2026-04-04T00:50:00Z", ["2026-04-04T16:30:00Z"]),
    ],
)
def test_times(schedule: str, zone: str, after: str, times: list[str]) -> None:
    found, at = Schedule(schedule, zone), instant(after)
    for expected in times:
        following = found.after(at)
        assert following is not None
        assert datetime.fromtimestamp(following, UTC).isoformat().replace("+00:00", "Z") == expected
        at = following


def test_a_schedule_without_times() -> None:
    assert Schedule("0 0 31 2 *", "UTC").after(instant("2026-01-01T00:00:00Z")) is None
    with pytest.raises(ValueError, match="time difference between two schedules is less than 1 second"):
        latest_due_run(Schedule("0 0 31 2 *", "UTC"), 0, 10)


@given(
    minutes=st.integers(1, 59),
    since=st.integers(0, 10**9),
    waited=st.integers(0, 10**6),
)
def test_the_latest_time_is_found_without_a_walk(minutes: int, since: int, waited: int) -> None:
    schedule, now = Schedule(f"*/{minutes} * * * *", "UTC"), since + waited
    found = latest_due_run(schedule, since, now)
    if found.latest is None:
        following = schedule.after(since)
        assert following is not None and following > now
    else:
        after = schedule.after(found.latest)
        assert since < found.latest <= now and after is not None and after > now


def world(created: datetime = START, **more: Any) -> World:
    w = World(cronjob.CONTROLLER)
    spec = {
        "schedule": "*/10 * * * *",
        "timeZone": "UTC",
        "concurrencyPolicy": "Allow",
        "suspend": False,
        "successfulJobsHistoryLimit": 3,
        "failedJobsHistoryLimit": 1,
        "jobTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": {"template": {}}},
    } | more
    metadata = {"namespace": "default", "name": "c", "uid": "cron", "creationTimestamp": created.isoformat()}
    w.put(CRON_JOBS, {"metadata": metadata, "spec": spec, "status": {}})
    return w


def status(w: World) -> Object:
    found: Object = w.objects[CRON_JOBS, "default", "c"]["status"]
    return found


def later(w: World, **time: float) -> None:
    w.now += timedelta(**time)
    w.look_again("cronjob", KEY)
    w.settle()


def end(w: World, job: Object, condition: Object = DONE) -> None:
    now = w.now.strftime("%Y-%m-%dT%H:%M:%SZ")
    w.put(JOBS, job | {"status": {"conditions": [condition], "startTime": now, "completionTime": now}})


def names(w: World) -> list[str]:
    return sorted(job["metadata"]["name"] for job in w.of(JOBS))


def test_a_job_at_each_time() -> None:
    w = world()
    plan = w.plan("cronjob", KEY)
    assert not plan.writes and 599 < (plan.requeue_after or 0) < 601
    later(w, minutes=10, seconds=1)
    (job,) = w.of(JOBS)
    due_at = START + timedelta(minutes=10)
    assert job["metadata"]["name"] == f"c-{int(due_at.timestamp()) // 60}"
    assert job["metadata"]["labels"] == {"a": "b"}
    assert job["metadata"]["annotations"] == {"batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-01-01T00:10:00Z"}
    assert status(w)["lastScheduleTime"] == "2026-01-01T00:10:00Z"
    assert [entry["name"] for entry in status(w)["active"]] == names(w)
    end(w, job)
    w.settle()
    assert "active" not in status(w) and status(w)["lastSuccessfulTime"]
    assert w.events == [
        ("SuccessfulCreate", f"Created job {names(w)[0]}"),
        ("SawCompletedJob", f"Saw completed job: {names(w)[0]}, condition: Complete"),
    ]
    w.look_again("cronjob", KEY)
    assert w.settle() == 0


@pytest.mark.parametrize(("policy", "jobs"), [("Allow", 2), ("Forbid", 1), ("Replace", 1)])
def test_concurrency(policy: str, jobs: int) -> None:
    w = world(concurrencyPolicy=policy)
    later(w, minutes=11)
    first = names(w)
    later(w, minutes=10)
    assert len(w.of(JOBS)) == jobs and (names(w) == first) == (policy == "Forbid")
    assert [entry["name"] for entry in status(w)["active"]] == names(w)
    if policy == "Forbid":
        assert w.events[-1][0] == "JobAlreadyActive"
        end(w, w.of(JOBS)[0])
        w.settle()
        assert len(w.of(JOBS)) == 2, "the time that was left out is made up for"


def test_missed_times() -> None:
    w = world(created=START - timedelta(days=3))
    later(w, seconds=0)
    assert len(w.of(JOBS)) == 1 and w.events[0][0] == "TooManyMissedTimes"
    assert status(w)["lastScheduleTime"] == "2026-01-01T00:00:00Z"
    w = world(created=START - timedelta(minutes=15), startingDeadlineSeconds=60)
    later(w, minutes=5)
    assert w.of(JOBS) == []
    assert w.events[0] == ("MissSchedule", "Missed scheduled time to start a job: Thu, 01 Jan 2026 00:00:00 +0000")


def test_history() -> None:
    w = world(successfulJobsHistoryLimit=2, failedJobsHistoryLimit=0)
    for round_ in range(5):
        later(w, minutes=10)
        job = next(job for job in w.of(JOBS) if not job.get("status"))
        end(w, job, {"type": "Failed", "status": "True"} if round_ == 1 else DONE)
        w.settle()
    assert len(w.of(JOBS)) == 2
    assert any(reason == "SuccessfulDelete" for reason, _ in w.events)


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"suspend": True}, None),
        ({"timeZone": "Mars/Base"}, "UnknownTimeZone"),
        ({"timeZone": "Mars/Base", "suspend": True}, "UnknownTimeZone"),
        ({"schedule": "x"}, "UnparseableSchedule"),
        ({"schedule": "0 0 31 2 *"}, "InvalidSchedule"),
    ],
)
def test_nothing_is_started(spec: Object, reason: str | None) -> None:
    w = world(**spec)
    later(w, days=1)
    assert w.of(JOBS) == [] and {event for event, _ in w.events} == ({reason} if reason else set())


def test_jobs_of_others_and_lost_ones() -> None:
    w = world()
    later(w, minutes=10)
    owners = w.of(JOBS)[0]["metadata"]["ownerReferences"]
    w.put(JOBS, {"metadata": {"namespace": "default", "name": "by-hand", "ownerReferences": owners}})
    w.settle()
    assert ("UnexpectedJob", "Saw a job that the controller did not create or forgot: by-hand") in w.events
    w.remove(JOBS, "default", names(w)[1])
    w.settle()
    assert w.events[-1][0] in ("MissingJob", "UnexpectedJob") and "active" not in status(w)
    assert names(w) == ["by-hand"], "what is deleted is not started again"


def change(w: World, **spec: Any) -> None:
    before = w.objects[CRON_JOBS, "default", "c"]
    w.put(CRON_JOBS, before | {"spec": before["spec"] | spec})


def test_the_wait_ends_just_after_the_next_time() -> None:
    w = world()
    w.now = START + timedelta(seconds=0.95)
    assert w.plan("cronjob", KEY).requeue_after == pytest.approx(599.15)


@pytest.mark.parametrize("seen_running", [False, True])
def test_a_time_does_not_run_again_after_its_status_was_lost(seen_running: bool) -> None:
    w = world(successfulJobsHistoryLimit=0)
    w.now += timedelta(minutes=10)
    step_refusing(w, lambda write: write.subresource == "status", "cronjob", KEY)
    if seen_running:
        w.settle()
    end(w, w.of(JOBS)[0])
    step_refusing(w, lambda write: write.subresource == "status", "cronjob", KEY)
    w.settle()
    assert names(w) == [] and [reason for reason, _ in w.events].count("SuccessfulCreate") == 1
    assert status(w)["lastScheduleTime"] == status(w)["lastSuccessfulTime"] == "2026-01-01T00:10:00Z"


def test_an_old_job_that_cannot_be_deleted_does_not_block_the_next() -> None:
    w = world()
    later(w, minutes=10)
    end(w, w.of(JOBS)[0])
    w.settle()
    change(w, successfulJobsHistoryLimit=0)
    w.now += timedelta(minutes=10)
    for _ in range(2):
        step_refusing(w, lambda write: write.verb == "delete", "cronjob", KEY)
    assert len(names(w)) == 2 and status(w)["lastScheduleTime"] == "2026-01-01T00:20:00Z"


def test_status_and_history_are_updated_while_no_job_can_be_created() -> None:
    w = world(successfulJobsHistoryLimit=0)
    later(w, minutes=10)
    end(w, w.of(JOBS)[0])
    w.now += timedelta(minutes=10)
    for _ in range(2):
        step_refusing(w, lambda write: write.verb == "create", "cronjob", KEY)
    assert names(w) == []
    assert status(w) == {"lastScheduleTime": "2026-01-01T00:10:00Z", "lastSuccessfulTime": "2026-01-01T00:10:00Z"}


def test_a_job_that_cannot_be_replaced_blocks_the_next() -> None:
    w = world(concurrencyPolicy="Replace")
    later(w, minutes=10)
    first = names(w)
    w.now += timedelta(minutes=10)
    step_refusing(w, lambda write: write.verb == "delete", "cronjob", KEY)
    assert names(w) == first == [entry["name"] for entry in status(w)["active"]]


def test_forbid_holds_while_the_view_lacks_the_running_job(monkeypatch: pytest.MonkeyPatch) -> None:
    w = world(concurrencyPolicy="Forbid")
    w.stalled.add(JOBS)
    w.put(JOBS, {"metadata": {"namespace": "default", "name": "c-1", "uid": "one"}})
    w.put(CRON_JOBS, w.of(CRON_JOBS)[0] | {"status": {"active": [{"name": "c-1", "uid": "one"}]}})
    later(w, minutes=10)
    assert names(w) == ["c-1"] and [reason for reason, _ in w.events] == ["JobAlreadyActive"]
    monkeypatch.setattr(w, "respond", lambda question: ApiError(500, "InternalError", "down"))
    with pytest.raises(ApiError, match="down"):
        w.plan("cronjob", KEY)


def test_a_job_that_loses_its_owner_is_active_until_it_finishes() -> None:
    w = world(concurrencyPolicy="Forbid")
    later(w, minutes=10)
    w.put(JOBS, {"metadata": w.of(JOBS)[0]["metadata"] | {"ownerReferences": []}})
    later(w, minutes=10)
    assert len(names(w)) == 1
    end(w, w.of(JOBS)[0])
    later(w, minutes=10)
    assert len(names(w)) == 2


def test_a_job_of_another_owner_with_the_same_name_is_no_run() -> None:
    w = world(concurrencyPolicy="Replace")
    later(w, minutes=10)
    w.put(JOBS, {"metadata": {"namespace": "default", "name": f"c-{int(START.timestamp()) // 60 + 20}"}})
    later(w, minutes=10)
    assert len(names(w)) == 2 and status(w)["lastScheduleTime"] == "2026-01-01T00:10:00Z"
    assert [reason for reason, _ in w.events] == ["SuccessfulCreate"]


def test_a_copy_of_a_job_is_not_replaced() -> None:
    w = world(concurrencyPolicy="Replace")
    later(w, minutes=10)
    w.put(JOBS, {"metadata": w.of(JOBS)[0]["metadata"] | {"name": "copy", "uid": "copy"}})
    later(w, minutes=10)
    assert "copy" in names(w)


@pytest.mark.parametrize("spec", [{"schedule": "0 9 * * *"}, {"timeZone": "Asia/Tokyo"}])
def test_a_changed_schedule_starts_at_its_next_time(spec: Object) -> None:
    w = world(schedule="0 18 * * *")
    later(w, hours=10)
    change(w, **spec)
    w.settle()
    later(w, hours=8)
    assert names(w) == []
    later(w, hours=15)
    assert len(names(w)) == 1 and status(w)["lastScheduleTime"] == "2026-01-02T09:00:00Z"


def test_a_time_that_passed_during_a_suspension_runs_afterwards() -> None:
    w = world(suspend=True)
    later(w, minutes=25)
    change(w, suspend=False)
    w.settle()
    assert len(names(w)) == 1 and status(w)["lastScheduleTime"] == "2026-01-01T00:20:00Z"


def test_a_cronjob_that_is_being_deleted_starts_nothing() -> None:
    w = world()
    w.end(w.of(CRON_JOBS)[0], CRON_JOBS, grace=30)
    later(w, minutes=10)
    assert names(w) == []


@settings(max_examples=50, deadline=None)
@given(seed=st.integers(0, 2**32), policy=st.sampled_from(["Allow", "Forbid", "Replace"]))
def test_no_time_has_two_jobs_whatever_fails(seed: int, policy: str) -> None:
    rng = random.Random(seed)
    w = world(concurrencyPolicy=policy, successfulJobsHistoryLimit=None, failedJobsHistoryLimit=None)
    made: set[str] = set()
    for _ in range(60):
        w.now += timedelta(minutes=rng.choice([0, 1, 5, 10]))
        w.look_again("cronjob", KEY)
        for controller, key in w.told():
            w.step(controller, key, lambda: rng.random() < 0.3)
        there = {job["metadata"]["uid"] for job in w.of(JOBS)}
        assert len({job["metadata"]["name"] for job in w.of(JOBS)}) == len(there)
        made |= set(names(w))
        for job in w.of(JOBS):
            if not job.get("status") and rng.random() < 0.3:
                end(w, job)
    w.settle()
    w.look_again("cronjob", KEY)
    assert w.settle() == 0
    running = {job["metadata"]["name"] for job in w.of(JOBS) if not job.get("status")}
    assert {entry["name"] for entry in status(w).get("active", ())} == running
