"""Goal: a task that release 0.5 began is finished here, and a task that began here can be read by release 0.5.
Method: plans-0.5.jsonl has plans as that release's runner saved them in its own tests. The real tasks are also killed
at each step, and continue from a checkpoint with only the keys of that release; see world.py."""

import json
from pathlib import Path

import pytest
from knarr.client.resources import CONFIG_MAPS
from knarr.kits.objects import name_of
from knarr.volumes.master import runner, tasks
from knarr.volumes.master.checkpoints import ClaimCheckpoint, RestoreCheckpoint, parse_checkpoint

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.master.world import CLAIM, Killed

RECORDED = [json.loads(line) for line in Path(__file__).with_name("plans-0.5.jsonl").read_text().splitlines()]
# What release 0.5 reads for a missing key. It fails if it needs `claims`, `volumes` or `lineages` and one is missing.
OLD_DEFAULTS = {
    "group": None,
    "failure": [],
    "must_finish": False,
    "done": [],
    "failures": {},
    "old_node": "",
    "source": None,
    "node": "",
    "new_name": "",
    "target": "",
    "volume": None,
    "is_copied": False,
    "is_installed": False,
    "tokens": None,
    "is_taking_back": False,
    "is_checked": False,
}
OLD_KEYS = {*OLD_DEFAULTS, "claims", "volumes", "lineages"}
FIRST = {"file": "first"}
PUBLISHING = [f"{verb} persistentvolumes pvc-data" for verb in ("patch", "delete", "create")]


@pytest.mark.parametrize("recorded", RECORDED, ids=lambda each: each["operation"])
def test_a_checkpoint_of_release_0_5_is_read_whole_and_means_the_same_there_when_written_back(recorded):
    checkpoint = parse_checkpoint(recorded["operation"], recorded["plan"])
    assert {key: getattr(checkpoint, key) for key in recorded["plan"]} == recorded["plan"]
    assert OLD_DEFAULTS | json.loads(json.dumps(checkpoint.saved())) == OLD_DEFAULTS | recorded["plan"]


@pytest.mark.parametrize("operation", ["backup", "restore", "move", "discard", "purge"])
def test_a_missing_key_means_the_same_as_in_release_0_5(operation):
    checkpoint = parse_checkpoint(operation, {})
    assert {key: getattr(checkpoint, key, default) for key, default in OLD_DEFAULTS.items()} == OLD_DEFAULTS
    assert checkpoint.saved() == {}


def test_each_further_claim_of_a_restore_keeps_its_own_fields_and_unknown_keys():
    saved = {"is_copied": True, "others": [{"old_node": "b", "of_a_newer_release": 1}]}
    checkpoint = RestoreCheckpoint.parse(saved)
    assert checkpoint.others == [ClaimCheckpoint(old_node="b", unknown={"of_a_newer_release": 1})]
    checkpoint.others[0].is_retired = True
    assert checkpoint.saved() == saved | {"others": [saved["others"][0] | {"is_retired": True}]}


def test_the_checkpoint_of_an_unknown_operation_is_kept():
    saved = {"must_finish": True, "node": "a"}
    checkpoint = parse_checkpoint("resize", saved)
    assert (checkpoint.is_cancellable, checkpoint.saved()) == (False, saved)


async def finish_from_old_plan(world, request, step):
    """Kill the runner before a step, reduce its checkpoint to what release 0.5 stores, and start the next runner."""
    task = await tasks.create_task(world.api, request)
    world.at(step, world.kill_runner)
    with pytest.raises(Killed):
        await runner.run_task(world.config, world.api, task.id)
    world.is_runner_dead = False
    stored = world.api.find(CONFIG_MAPS, task.name, tasks.NAMESPACE)
    state = json.loads(stored["data"]["state"])
    state["plan"] = {key: value for key, value in state["plan"].items() if key in OLD_KEYS}
    world.api.change(CONFIG_MAPS, name_of(stored), {"data": {"state": json.dumps(state)}}, tasks.NAMESPACE)
    return await world.finish(task)


@pytest.mark.parametrize("step", ["end of the first pass", "install on b", "retire on a", *PUBLISHING])
@on_jumping_clock
async def test_a_move_continues_from_a_checkpoint_of_release_0_5(world, step):
    world.add_claim()
    state = await finish_from_old_plan(world, tasks.Request("move", [CLAIM], {"node": "b"}), step)
    assert (state.phase, world.data()) == ("done", ("b", FIRST))
    assert (world.bin("a"), world.bin("b"), world.held()) == ([("moved", FIRST)], [], [])


@pytest.mark.parametrize("step", ["end of the fetch", "hold on a", "install on b", "retire on a", *PUBLISHING])
@on_jumping_clock
async def test_a_restore_continues_from_a_checkpoint_of_release_0_5(world, step):
    world.add_claim()
    await world.back_up()
    world.write("second")
    options = {"of": CLAIM, "from": "", "node": "b", "stop_pods": False}
    state = await finish_from_old_plan(world, tasks.Request("restore", [CLAIM], options), step)
    assert (state.phase, world.data()) == ("done", ("b", FIRST))
    assert (world.bin("a"), world.bin("b"), world.held()) == ([("replaced", {"file": "second"})], [], [])
