"""Goal: each claim has one verdict, which is no false alarm and ends with its cure.
Method: the agents' real reports, and real tasks; see world.py."""

import asyncio
import os
import shutil
import time
from dataclasses import replace

import pytest
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of
from knarr.kits.system.programs import ProgramResult
from knarr.kits.tasks import Latch
from knarr.kits.text.timestamps import format_time
from knarr.volumes.commands import actions
from knarr.volumes.conventions.directories import DIRECTORIES_ANNOTATION, LEFT_BEHIND_ANNOTATION
from knarr.volumes.master import runner, service, tasks
from knarr.volumes.master.tasks import Request
from knarr.volumes.node.report import VolumeReport
from knarr.volumes.node.watch import VolumeWatch

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM

RESTORE = Request("restore", [CLAIM], {"of": CLAIM, "from": "", "node": "", "stop_pods": False})


async def report(world, *names):
    """One round of newly started agents."""
    for name in names or ("a", "b"):
        host = world.hosts[name]
        listing = VolumeReport(world.api, name, host.volumes, Latch())
        listing.on_update(world.api.find(NODES, name))
        await listing.report()
        await watch_of(world, name).check()
        for volume in world.api.all(PERSISTENT_VOLUMES):  # as the provisioner does
            if f"'{name}'" in str(volume["spec"]["nodeAffinity"]):
                mark = {f"unconfirmed.knarr.dev/{volume['metadata']['name']}": None}
                world.api.change(NODES, name, {"metadata": {"annotations": mark}})
        await watch_of(world, name).check()


def watch_of(world, name, changed=None):
    host = world.hosts[name]
    return VolumeWatch(world.api, host.volumes, lambda: world.api.find(NODES, name), host.node.workers, changed)


async def judged(world):
    """The verdicts by claim, and the faults."""
    document = await actions.list_volumes(world.api, "", "")
    return {row["claim"]: row["verdict"] for row in document["volumes"]}, document["faults"]


async def reasons(world):
    return [(each["severity"], each["reason"]) for each in (await judged(world))[1]]


def reported(world, node="a"):
    return annotations_of(world.api.find(NODES, node)).get(DIRECTORIES_ANNOTATION, "")


def start_containers(world, **seconds_ago):
    """Only the container `db` mounts the claim."""
    (worker,) = world.workers.values()
    worker.pod["spec"]["containers"] = [{"name": "db", "volumeMounts": [{"name": "v"}]}, {"name": "sidecar"}]
    worker.pod["status"]["containerStatuses"] = [
        {"name": name, "state": {"running": {"startedAt": format_time(time.time() - ago)}}}
        for name, ago in seconds_ago.items()
    ]


@on_jumping_clock
async def test_a_healthy_volume_costs_no_write_and_no_read_of_its_record(world, monkeypatch):
    world.add_claim()
    await report(world)
    watch = watch_of(world, "a")
    await watch.check()
    world.api.changes.clear()
    with monkeypatch.context() as patch:
        patch.setattr(world.hosts["a"].volumes, "record", None)
        await watch.check()
    assert world.api.changes == [] and await judged(world) == ({CLAIM: "present"}, [])


@on_jumping_clock
async def test_a_directory_that_is_gone_under_its_pod_is_missing_until_it_is_back(world):
    world.add_claim()
    world.add_pod()
    start_containers(world, db=0)
    await report(world)
    watch = watch_of(world, "a")
    await watch.check()
    directory = world.directory()
    away = directory.rename(world.root / "away")
    for _ in range(2):
        world.api.changes.clear()
        await watch.check()
    assert world.api.changes == []
    verdicts, (fault,) = await judged(world)
    assert (verdicts, fault["severity"], fault["fields"]["pod"]) == ({CLAIM: "missing"}, "error", "db")
    assert fault["hint"].startswith("do not stop the pod yet") and str(directory) in fault["evidence"][0]
    away.rename(directory)
    await watch.check()
    assert reported(world) == ""


@on_jumping_clock
async def test_the_watch_finds_a_deletion_within_a_minute_and_its_restore_at_once(world):
    world.add_claim()
    await report(world)
    await world.back_up()
    async with running(watch_of(world, "a", changed := Latch()).run()):
        shutil.rmtree(world.directory())
        await asyncio.sleep(59)
        assert "absent" in reported(world)
        assert not (await world.restore(stop_pods=True)).error
        changed.set()
        await asyncio.sleep(0.1)
        assert reported(world) == ""


@on_jumping_clock
async def test_a_replaced_directory_is_missing_while_a_container_has_the_earlier_one(world):
    world.add_claim()
    world.add_pod()
    start_containers(world, db=0, sidecar=0)
    await report(world)
    await asyncio.sleep(60)
    directory = world.directory()
    shutil.copytree(directory.rename(world.root / "away"), directory)
    for _ in range(2):
        await report(world)
        assert (await judged(world))[1][0]["fields"]["directory"] == "replaced"
        world.directory()  # A restarted agent sets the pod's volumes up again.
    start_containers(world, db=0, sidecar=60)
    await report(world)
    assert await judged(world) == ({CLAIM: "present"}, [])


@on_jumping_clock
async def test_a_volume_that_only_a_restored_snapshot_knows_is_missing(world):
    world.add_claim()
    world.hosts["a"].volumes.remove("pvc-data", to_bin=True)
    await report(world)
    assert await reasons(world) == [("progressing", "VolumeMissing")]
    await asyncio.sleep(60)
    assert await reasons(world) == [("error", "VolumeMissing")]
    await world.restore(stop_pods=True)
    await report(world)
    assert (await reasons(world), world.data()) == ([], ("a", {"file": "first"}))


@on_jumping_clock
async def test_a_directory_whose_host_has_lost_only_its_records_is_present(world):
    world.add_claim()
    world.hosts["a"].volumes.forget("pvc-data")
    await report(world)
    assert reported(world) == '{"pvc-data":{"state":"present"}}'


@on_jumping_clock
async def test_a_volume_is_stranded_once_its_node_has_been_down_for_a_while_or_has_left(world):
    world.add_claim()
    await report(world)
    world.set_ready("a", False)
    assert await reasons(world) == [("progressing", "VolumeNodeNotReady")]
    await asyncio.sleep(600)
    verdicts, (fault,) = await judged(world)
    assert (verdicts, fault["severity"], fault["explainedBy"]) == ({CLAIM: "stranded"}, "error", ["NodeNotReady"])
    world.api.remove(NODES, "a")
    assert await reasons(world) == [("error", "VolumeNodeMissing")]


async def restore_while_cut_off(world, seconds_after_backup, rejoins=False):
    """File times follow the real clock, so the backup's time is set relative to the last write."""
    world.add_claim()
    await report(world)
    await world.back_up()
    written = os.stat(world.directory() / "file").st_ctime
    world.set_ready("a", False)
    if rejoins:
        world.api.remove(NODES, "a")
    assert not (await world.restore(node="b")).error
    assert annotations_of(world.volume())[LEFT_BEHIND_ANNOTATION].startswith('{"a": ')
    backup = {LEFT_BEHIND_ANNOTATION: f'{{"a": {written - seconds_after_backup}}}'}
    world.api.change(PERSISTENT_VOLUMES, "pvc-data", {"metadata": {"annotations": backup}})
    if rejoins:
        world.add_node("a")
    world.set_ready("a", True)
    await report(world)


@pytest.mark.parametrize("rejoins", [False, True])
@pytest.mark.parametrize("cure", ["restore", "discard"])
@on_jumping_clock
async def test_a_returned_copy_with_later_writes_is_diverged_until_it_is_taken_or_discarded(world, cure, rejoins):
    await restore_while_cut_off(world, 5, rejoins)
    verdicts, (fault,) = await judged(world)
    assert (verdicts, fault["severity"]) == ({CLAIM: "diverged"}, "error")
    assert "`knarr volume restore data -n shop --from pvc-data@a --as data-old`" in fault["hint"]
    if cure == "restore":
        assert not (await world.restore("shop/data-old", source="pvc-data@a")).error
        assert world.data("shop/data-old") == ("a", {"file": "first"})
    else:
        async with running(world.serve_tasks()):
            await actions.discard(world.api, "pvc-data@a")
    await report(world)
    assert (await reasons(world), reported(world), world.data()[0]) == ([], "", "b")


@on_jumping_clock
async def test_a_diverged_copy_is_not_offered_for_discarding_while_it_is_the_only_one(world):
    await restore_while_cut_off(world, 5)
    shutil.rmtree(world.directory())
    assert not any("volume discard" in each["hint"] for each in (await judged(world))[1])
    assert await reasons(world) == [("error", "VolumeMissing"), ("error", "VolumeDiverged")]


@on_jumping_clock
async def test_a_returned_copy_that_the_backup_covers_is_no_alarm(world):
    await restore_while_cut_off(world, -5)
    assert '"written"' in reported(world) and await judged(world) == ({CLAIM: "present"}, [])


@pytest.mark.parametrize("step", ["retire on a", "patch persistentvolumes pvc-data", "release on a"])
@on_jumping_clock
async def test_a_move_is_no_alarm_at_any_step(world, step):
    world.add_claim()
    await report(world)
    await asyncio.sleep(60)
    reached = asyncio.Event()
    world.at(step, reached.set, seconds=20)
    moving = asyncio.create_task(world.run("move", node="b"))
    await reached.wait()
    await report(world)
    assert await reasons(world) == []
    assert not (await moving).error
    await report(world)
    assert await judged(world) == ({CLAIM: "present"}, [])


@pytest.fixture
def masters(world, monkeypatch):
    """The masters' service, which deletes ended tasks."""

    async def run_program(arguments, **_options):
        await runner.run_task(world.config, world.api, arguments[-1])
        return ProgramResult(0, [])

    monkeypatch.setattr(service, "run_program", run_program)
    world.config = replace(world.config, volume_backup_schedule_cron="none")
    return lambda: running(service.VolumeService(world.api, world.config).run())


@pytest.mark.parametrize("cure", ["restore", "cancel"])
@on_jumping_clock
async def test_a_restore_that_failed_unwatched_shows_until_one_succeeds_or_it_is_cancelled(world, masters, cure):
    async with masters():
        await tasks.create_task(world.api, RESTORE)
        await asyncio.sleep(7200)
        with pytest.raises(Refusal, match="has no data"):
            await actions.run(world.api, RESTORE)
        (fault,) = (await judged(world))[1]
        assert (fault["severity"], fault["reason"]) == ("error", "VolumeRestoreFailed")
        assert "`knarr volume cancel data -n shop`" in fault["hint"]
        if cure == "cancel":
            await actions.cancel(world.api, CLAIM)
        else:
            world.add_claim()
            world.delete_claim()
            await actions.run(world.api, RESTORE)
        await report(world)
        for _ in range(4):
            assert await reasons(world) == []
            await asyncio.sleep(50)
        await asyncio.sleep(3600)
        assert await tasks.list_tasks(world.api) == []


@pytest.mark.parametrize(("has_data", "shown"), [(True, []), (False, [("warning", "VolumeRestoreRefused")])])
@on_jumping_clock
async def test_a_refusal_that_the_user_saw_is_no_lasting_alarm(world, masters, has_data, shown):
    if has_data:
        world.add_claim()
    async with masters():
        with pytest.raises(Refusal, match="has no data"):
            await actions.run(world.api, RESTORE)
        await asyncio.sleep(60)
        assert await reasons(world) == shown
        await asyncio.sleep(3700)
        assert await reasons(world) == []


@pytest.mark.parametrize("typed", ["shop/dta", "default/data"])
@on_jumping_clock
async def test_the_restore_of_a_mistyped_claim_suggests_the_right_one(world, masters, typed):
    world.add_claim()
    async with masters():
        with pytest.raises(Refusal, match=f"did you mean '{CLAIM}'"):
            await actions.run(world.api, Request("restore", [typed], RESTORE.options | {"of": typed}))


@pytest.mark.parametrize("text", ["[", "[]", '{"pvc-data": 1}', '{"pvc-data": {"state": "present", "written": NaN}}'])
@on_jumping_clock
async def test_an_invalid_report_is_ignored(world, text):
    world.add_claim()
    world.api.change(NODES, "a", {"metadata": {"annotations": {DIRECTORIES_ANNOTATION: text}}})
    assert await judged(world) == ({CLAIM: "present"}, [])
