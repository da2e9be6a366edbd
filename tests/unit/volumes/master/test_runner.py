"""Goal: a task has one runner, outlasts outages, and is not continued when that could harm newer data.
Method: runs real moves while the API or a node fails; see world.py."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from knarr.client.errors import Conflict, Forbidden, ServiceUnavailable
from knarr.client.resources import CONFIG_MAPS, NODES
from knarr.cluster.refusal import Refusal
from knarr.kits.restic import ResticError
from knarr.volumes.master import runner, tasks
from knarr.volumes.master.checkpoints import Checkpoint, RestoreCheckpoint
from knarr.volumes.master.context import TaskLost

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.unit.volumes.master.world import CLAIM

FIRST = {"file": "first"}


@pytest.fixture(autouse=True)
def bound_claim(world):
    world.add_claim()


def task_name(world):
    return world.api.all(CONFIG_MAPS)[0]["metadata"]["name"]


@pytest.mark.parametrize("seconds", [0, 3, 30])
@pytest.mark.parametrize("is_deleted", [False, True])
@on_jumping_clock
async def test_a_runner_that_has_lost_its_task_does_nothing_more(world, is_deleted, seconds):
    def lose():
        if is_deleted:
            world.api.remove(CONFIG_MAPS, task_name(world), tasks.NAMESPACE)
        else:
            world.api.change(CONFIG_MAPS, task_name(world), {"data": {"runner": "other"}}, tasks.NAMESPACE)

    world.at("end of the first pass", lambda: asyncio.get_running_loop().call_later(seconds / 2, lose), seconds)
    with pytest.raises(TaskLost):
        await world.run("move", node="b")
    assert not {"install on b", "purge on b"} & set(world.steps)
    assert ("end of the last pass" in world.steps) == (seconds == 0)


@on_jumping_clock
async def test_an_ended_or_cancelled_task_is_not_run(world):
    task = await tasks.create_task(world.api, tasks.Request("move", [CLAIM], {"node": "b"}))
    await tasks.cancel_task(world.api, task)
    state = await world.finish(task)
    assert (state.error, state.progress, state.ended) == ("the move of shop/data was cancelled", "", 1_800_000_000)
    await asyncio.sleep(5)
    assert await world.finish(task) == state
    assert not any(" on " in step for step in world.steps)


@on_jumping_clock
async def test_a_task_that_must_finish_does_so_although_it_was_cancelled(world):
    world.at("create persistentvolumes pvc-data", lambda: (world.cancel_tasks(), world.kill_runner()))
    assert ((await world.run("move", node="b")).phase, world.data()) == ("done", ("b", FIRST))


@on_jumping_clock
async def test_a_task_from_a_restored_snapshot_is_not_continued(world, monkeypatch):
    def restore_cluster():
        world.kill_runner()
        monkeypatch.setattr(runner.group_record, "read", lambda _: SimpleNamespace(group=SimpleNamespace(id="new")))

    world.at("install on b", restore_cluster)
    assert "is from before the cluster was restored" in (await world.run("move", node="b")).error
    assert "retire on a" not in world.steps and "purge on b" not in world.steps


@on_jumping_clock
async def test_an_unknown_task_fails(world):
    assert (await world.run("resize")).error == "the knarr on master does not know the task resize"
    assert world.events == []


@pytest.mark.parametrize(
    ("error", "phase"),
    [
        (ServiceUnavailable(503, "", "no leader"), "done"),
        (Conflict(409, "", "changed"), "done"),
        (Forbidden(403, "", "denied"), "failed"),
        (ResticError("denied"), "failed"),
    ],
)
@on_jumping_clock
async def test_only_a_temporary_error_is_waited_for(world, error, phase):
    world.fail("prepare on a", error)
    state = await world.run("move", node="b")
    assert (state.phase, world.data()) == (phase, ("b" if phase == "done" else "a", FIRST))
    assert state.error.endswith("denied") == (phase == "failed")


@on_jumping_clock
async def test_after_the_switch_no_error_ends_the_move(world, monkeypatch):
    monkeypatch.setattr(runner, "OUTAGE_SECONDS_MAX", 5)
    world.api.errors["create persistentvolumes"] = [Forbidden(403, "", "a webhook")] * 8
    assert ((await world.run("move", node="b")).phase, world.data()) == ("done", ("b", FIRST))
    assert elapsed() == 45.5


@on_jumping_clock
async def test_a_failure_after_the_switch_is_not_undone(world):
    world.fail("release on a", Refusal("too old"))
    assert ((await world.run("move", node="b")).error, world.data()) == ("too old", ("b", FIRST))


@on_jumping_clock
async def test_a_node_that_stays_away_ends_the_move_and_the_pods_may_start(world, monkeypatch):
    monkeypatch.setattr(runner, "OUTAGE_SECONDS_MAX", 30)
    monkeypatch.setattr(runner, "UNDO_SECONDS_MAX", 5)
    shown = []

    def look():
        state = json.loads(world.api.all(CONFIG_MAPS)[0]["data"]["state"])
        shown.append((state["phase"], state["progress"]))

    asyncio.get_running_loop().call_later(10, look)
    world.at("install on b", lambda: (world.set_ready("b", False), world.api.remove(NODES, "b")))
    state = await world.run("move", node="b")
    assert (state.error, world.data(), 30 < elapsed() < 70) == ("node b has left the cluster", ("a", FIRST), True)
    assert shown == [("running", "waiting, because node b has left the cluster")]
    assert state.messages[-1].startswith("warning: not everything was undone: node b has left the cluster")
    assert world.steps.count("patch configmaps") < 25


@pytest.mark.parametrize(("seconds", "progresses", "attempts"), [(6, True, 6), (6, False, 3), (4, True, 4)])
@on_jumping_clock
async def test_an_attempt_that_makes_progress_renews_the_patience(monkeypatch, seconds, progresses, attempts):
    monkeypatch.setattr(runner, "STEADY_SECONDS", 5)
    state = tasks.State()
    context = SimpleNamespace(state=state, checkpoint=Checkpoint(), show=lambda _: None)
    began = []

    async def step():
        began.append(elapsed())
        await asyncio.sleep(seconds)
        state.progress = str(len(began)) if progresses else ""
        raise runner.NodeUnreachable("down") if len(began) < 6 else Refusal("end")

    with pytest.raises(Refusal):
        await runner._repeat_during_outage(context, step, 5)
    assert len(began) == attempts
    assert attempts < 6 or began == [6.5 * index for index in range(6)]


def test_a_checkpoint_stores_only_what_was_set_and_keeps_unknown_keys():
    checkpoint = RestoreCheckpoint.parse({"of_a_newer_release": 1, "node": "a"})
    checkpoint.is_copied = True
    assert (checkpoint.node, checkpoint.must_finish) == ("a", False)
    assert checkpoint.saved() == {"of_a_newer_release": 1, "node": "a", "is_copied": True}
