"""Goal: one master starts the runners and the due backups, restarts a runner that dies, and clears ended tasks away.
Method: runs the real service for hours of a jumping clock. A runner is a task in place of a process; see world.py."""

import asyncio
import json
import os
import shutil
from dataclasses import asdict, replace

import pytest
from knarr.client.errors import ServiceUnavailable
from knarr.client.resources import CONFIG_MAPS, ENDPOINTS, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.objects import annotations_of
from knarr.kits.system.paths import short_id
from knarr.kits.system.programs import ProgramResult
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backups import DUE_ANNOTATION, RESULT_ANNOTATION, BackupResult
from knarr.volumes.master import masters, objects, runner, schedule, scheduler, service, tasks
from knarr.volumes.master.tasks import Request, State

from tests.support.jumping_clock import EPOCH, elapsed, on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM

LOGS = "shop/logs"


class Runners:
    """With `ended`, a runner dies so after a second. Otherwise it runs its task."""

    def __init__(self, world):
        self._world = world
        self.started = []
        self.alive = set()
        self.ended = None
        self.seconds = 0

    async def __call__(self, arguments, variables, grace_seconds):
        assert service.notify.FD_VARIABLE not in variables and "PATH" in variables
        self.started.append(elapsed())
        self.alive.add(arguments[-1])
        try:
            await asyncio.sleep(self.seconds)
            if self.ended is None:
                await runner.run_task(self._world.config, self._world.api, arguments[-1])
            return self.ended or ProgramResult(0, [])
        finally:
            self.alive.remove(arguments[-1])


@pytest.fixture
def runners(world, monkeypatch):
    monkeypatch.setenv(service.notify.FD_VARIABLE, "3")
    monkeypatch.setattr(service, "run_program", Runners(world))
    world.config = replace(world.config, volume_backup_schedule_cron="*/20 * * * *")
    return service.run_program


def serving(world, **settings):
    world.config = replace(world.config, **settings)
    return running(service.VolumeService(world.api, world.config).run())


def due(world, claim=CLAIM):
    return annotations_of(world.volume(claim)).get(DUE_ANNOTATION)


def times(world, claim=CLAIM):
    return [snapshot["time"][11:16] for snapshot in world.snapshots(claim)]


async def create(world, claim, state=None):
    task = await tasks.create_task(world.api, Request("backup", [claim]))
    if state:
        world.api.change(CONFIG_MAPS, task.name, {"data": {"state": json.dumps(asdict(state))}}, tasks.NAMESPACE)
    await asyncio.sleep(1)
    return task


def register(world, **addresses):
    data = {name: json.dumps({"address": address}) for name, address in addresses.items()}
    world.api.store(CONFIG_MAPS, {"metadata": {"namespace": tasks.NAMESPACE, "name": masters.CONFIG_MAP}, "data": data})


@on_jumping_clock
async def test_backups_follow_the_schedule_once_and_end_with_it(world, runners):
    for claim in (CLAIM, LOGS, "shop/cache"):
        world.add_claim(claim)
    world.add_pod(claims=[CLAIM, LOGS, "shop/cache"])
    world.api.change(
        PERSISTENT_VOLUME_CLAIMS, "cache", {"metadata": {"annotations": {objects.BACKUP: "false"}}}, "shop"
    )
    world.api.store(PERSISTENT_VOLUMES, {"metadata": {"name": "nfs"}, "spec": {}})
    async with serving(world):
        await asyncio.sleep(2)
        assert (due(world), due(world, "shop/cache")) == ("2027-01-15T08:10:00Z", "excluded")
        await asyncio.sleep(23 * 60)
        assert times(world) == times(world, LOGS) == ["08:10", "08:20"]
        assert (times(world, "shop/cache"), len(runners.started), due(world)) == ([], 2, "2027-01-15T08:40:00Z")
        assert await tasks.list_tasks(world.api) == []
        assert len([each for each in world.api.changes if each.endswith("pvc-cache")]) == 1
        shutil.rmtree(world.root / "backups" / LOGS)
        await asyncio.sleep(120)
        assert "its backups are gone from" in world.result(LOGS).error and world.result().error == ""
    async with serving(world, volume_backup_dir=None):
        await asyncio.sleep(1)
    assert (due(world), world.result(LOGS).error, bool(world.result(LOGS).id)) == (None, "", True)
    assert "patch persistentvolumes nfs" not in world.api.changes


@on_jumping_clock
async def test_a_new_target_gets_a_backup_at_once_unless_there_is_no_schedule(world, runners):
    world.add_claim()
    await world.back_up()
    await asyncio.sleep(600)
    async with serving(world, volume_backup_dir=str(world.root / "new"), volume_backup_schedule_cron=scheduler.NEVER):
        await asyncio.sleep(70)
        assert (runners.started, due(world), world.result().error) == ([], None, "")
    async with serving(world, volume_backup_schedule_cron="0 0 * * *"):
        await asyncio.sleep(5)
        assert len(list((world.root / "new" / CLAIM / "snapshots").iterdir())) == 1


@pytest.mark.parametrize("has_the_disk", [True, False])
@on_jumping_clock
async def test_a_master_that_takes_over_looks_for_the_earlier_backups(world, runners, has_the_disk):
    world.add_claim()
    await world.back_up()
    world.config.paths.volume_backup_target.unlink()
    if not has_the_disk:
        shutil.rmtree(world.root / "backups")
    async with serving(world, volume_backup_schedule_cron="0 0 * * *"):
        await asyncio.sleep(70)
        assert ("its backups are gone from" in world.result().error) != has_the_disk
        await asyncio.sleep(600)
        assert len(runners.started) == (0 if has_the_disk else 1)
        assert world.result().error == ""


@on_jumping_clock
async def test_a_master_that_takes_over_does_not_assume_that_its_bucket_has_backups(world, runners):
    world.add_claim()
    await world.back_up()
    world.config.paths.volume_backup_target.unlink()
    async with serving(world, volume_backup_dir="s3://other/volumes", volume_backup_schedule_cron="0 0 * * *"):
        await asyncio.sleep(5)
        assert due(world) == "2027-01-15T08:10:00Z"


@on_jumping_clock
async def test_only_the_caches_of_deleted_claims_are_removed(world, runners):
    world.add_claim()
    caches = [world.config.paths.volume_backup_cache / short_id(claim) for claim in (CLAIM, LOGS)]
    for cache in caches:
        cache.mkdir(parents=True)
        os.utime(cache, (0, 0))
    await scheduler.Scheduler(world.api, world.config, print).remove_stale_caches()
    assert await scheduler.Scheduler(world.api, world.config, print).step([]) == (None, 1.0)
    assert all(cache.exists() for cache in caches)
    async with serving(world):
        await asyncio.sleep(70)
    assert [cache.exists() for cache in caches] == [True, False]


@on_jumping_clock
async def test_an_idle_master_without_backups_asks_nothing_until_there_is_a_task(world, runners):
    world.api.errors["get configmaps"] = [ServiceUnavailable(503, "", "starting")]
    async with serving(world, volume_backup_dir=None):
        await asyncio.sleep(10)
        world.api.errors["get configmaps"] = [ServiceUnavailable(503, "", "asked")]
        await asyncio.sleep(1000)
        assert world.api.errors.pop("get configmaps") and world.api.changes == []
        await create(world, CLAIM)
        assert len(runners.started) == 1
        await asyncio.sleep(3500)
        assert [task.state.phase for task in await tasks.list_tasks(world.api)] == ["failed"]
        await asyncio.sleep(200)
        assert await tasks.list_tasks(world.api) == []


@pytest.mark.parametrize(
    ("code", "plan", "gives_up"), [(1, {}, True), (-9, {}, False), (1, {"must_finish": True}, False)]
)
@on_jumping_clock
async def test_a_runner_that_keeps_failing_is_given_up_unless_its_task_must_finish(
    world, runners, code, plan, gives_up
):
    runners.ended = ProgramResult(code, ["Traceback", "KeyError"])
    await create(world, CLAIM, State("running", plan=plan))
    async with serving(world):
        await asyncio.sleep(35)
    (task,) = await tasks.list_tasks(world.api)
    assert [start - 1 for start in runners.started] == [0, 2, 6, 12, 20, 30][: 5 if gives_up else 6]
    assert task.state.error == ("its process failed: KeyError" if gives_up else "")


@on_jumping_clock
async def test_runners_are_limited_and_end_when_another_master_acts(world, runners, monkeypatch):
    monkeypatch.setattr(service, "RUNNERS_MAX", 2)
    runners.seconds = 1000
    first, queued, second, third = [await create(world, claim) for claim in (CLAIM, CLAIM, LOGS, "shop/third")]
    async with serving(world):
        await asyncio.sleep(10)
        assert runners.alive == {first.id, second.id}
        await tasks.cancel_task(world.api, queued)
        await asyncio.sleep(10)
        assert runners.alive == {first.id, second.id, queued.id} and len(runners.started) == 3
        register(world, another="10.0.0.2")
        await asyncio.sleep(6)
        assert runners.alive == set()
        register(world)
        await asyncio.sleep(6)
        assert first.id in runners.alive and third.id not in runners.alive
    assert runners.alive == set()


@on_jumping_clock
async def test_a_claim_waits_until_the_runner_of_its_ended_task_has_exited(world, runners):
    runners.seconds = 20
    first = await create(world, CLAIM)
    await create(world, CLAIM)
    async with serving(world):
        await asyncio.sleep(1)
        world.api.remove(CONFIG_MAPS, first.name, tasks.NAMESPACE)
        runners.ended = ProgramResult(0, [])
        await asyncio.sleep(21)
    assert runners.started == [2, 22.1]


@pytest.mark.parametrize(
    ("listed", "serving_ips", "term", "acts"),
    [
        ({"master": "1"}, ["2"], 0, True),
        ({"master": "1", "other": "2"}, ["1", "2"], 0, True),
        ({"master": "1", "another": "2"}, ["1", "2"], 1, False),
        ({"master": "1", "another": "2"}, ["1"], 0, True),
        ({"master": "1", "other": "2"}, [], 0, True),
        ({"another": "2"}, ["1"], 7, True),
        ({}, [], 0, False),
    ],
)
@on_jumping_clock
async def test_the_first_serving_master_with_backups_acts_or_else_the_leader(world, listed, serving_ips, term, acts):
    subsets = [{"addresses": [{"ip": ip} for ip in serving_ips]}]
    world.api.store(ENDPOINTS, {"metadata": {"namespace": "default", "name": "kubernetes"}, "subsets": subsets})
    world.api.term = term
    assert await masters.is_acting(world.api, world.config, listed) == acts


@on_jumping_clock
async def test_a_master_replaces_its_own_entry_and_that_of_its_predecessor(world):
    register(world, former="127.0.0.1", master="10.0.0.9", other="10.0.0.2")
    off = replace(world.config, volume_backup_dir=None)
    assert await masters.register(world.api, off) == ({"other": "10.0.0.2"}, False)
    for _ in range(2):
        assert await masters.register(world.api, world.config) == ({"other": "10.0.0.2", "master": "127.0.0.1"}, False)
    assert (set(world.api.all(CONFIG_MAPS)[0]["data"]), len(world.api.changes)) == ({"other", "master"}, 2)


def hourly(instant):
    return (instant // 3600 + 1) * 3600


def test_a_volume_is_due_only_while_it_is_bound_and_used_and_damage_is_not_retried_soon(world):
    world.add_claim()
    volume = world.volume()
    claim = {"metadata": {"name": "data"}}
    assert schedule.due_annotation(volume, None, hourly, "", EPOCH) is None
    assert schedule.due_annotation(volume | {"status": {"phase": "Released"}}, claim, hourly, "", EPOCH) is None
    assert schedule.due_annotation(volume | {"metadata": {}}, claim, hourly, "", EPOCH) is None

    def start(failed=EPOCH, **result):
        text = BackupResult(failed=format_time(failed), id="ab", **result).text()
        annotations = {DUE_ANNOTATION: format_time(EPOCH + 1000), RESULT_ANNOTATION: text}
        return schedule.start_time({"metadata": {"annotations": annotations}}, hourly, EPOCH + 3500) - EPOCH

    assert start(error="any words", reason="RepositoryDamaged") == 3600
    assert start(error="the repository is damaged: x") == 3600  # release 0.5
    assert (start(error="full", consistency="live"), start(error="ab")) == (300, 300)
    assert (start(EPOCH + 3400, error="ab", consistency="live"), start(EPOCH + 9999, error="full")) == (3600, 1000)


@pytest.mark.parametrize("operation", ["move", "restore"])
@pytest.mark.parametrize("due_in", [-7200, 120])
@on_jumping_clock
async def test_a_new_persistent_volume_keeps_the_due_time_of_a_first_backup(world, operation, due_in):
    world.add_claim()
    entry = world.delete_claim()
    world.add_claim(name="pvc-again")
    due = format_time(EPOCH + due_in)
    world.api.change(PERSISTENT_VOLUMES, "pvc-again", {"metadata": {"annotations": {DUE_ANNOTATION: due}}})
    await (world.run("move", node="b") if operation == "move" else world.restore(source=entry, node="b"))
    assert objects.host_of(world.volume()) == "b"
    assert schedule.due_annotation(world.volume(), {"metadata": {"name": "data"}}, daily, "", EPOCH + 60) == due


@on_jumping_clock
async def test_a_claim_that_returns_from_the_bin_is_due_as_after_its_last_backup(world):
    world.add_claim()
    await world.back_up()
    world.delete_claim()
    await asyncio.sleep(86400)
    await world.restore()
    now = EPOCH + elapsed()
    due = schedule.due_annotation(world.volume(), {"metadata": {"name": "data"}}, daily, "target", now)
    assert due == format_time(now)


def daily(instant):
    return instant + 86400


def test_scheduled_backups_take_turns_by_node(monkeypatch):
    hosts = {"a/1": "x", "a/2": "x", "b/1": "y", "c/1": "z"}

    def startable(*known):
        return schedule.select_startable(list(hosts), hosts, known, 100)

    def task(claim, is_scheduled=True, **state):
        return tasks.Task(claim, 99, Request("backup", [claim], {"scheduled": is_scheduled}), State(**state), False)

    assert startable(task("a/1")) == ["b/1", "c/1"]
    assert startable(task("a/1"), task("b/1")) == []
    assert startable(task("a/1", False)) == startable(task("a/1", phase="done", ended=99)) == ["a/2", "b/1", "c/1"]
    assert startable(task("a/1", phase="done", ended=90)) == list(hosts)
    monkeypatch.setattr(schedule, "BACKUPS_MAX", 1)
    assert startable(task("a/1")) == []


@on_jumping_clock
async def test_a_backup_that_lacked_its_node_is_repeated_when_that_is_back(world, runners):
    world.add_claim()
    world.set_ready("a", False)
    await world.back_up()
    assert "is not ready" in world.result().error
    async with serving(world):
        await asyncio.sleep(65)
        assert runners.started == []
        world.set_ready("a", True)
        await asyncio.sleep(20)
        assert (len(runners.started), world.result().error, len(world.snapshots())) == (1, "", 1)
