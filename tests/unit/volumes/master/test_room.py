"""Goal: a restore or a move costs no data that the user has not accepted, and finds that out before it stops a pod.
Method: runs the real tasks on disks of 100 units, whose bins give way below 15; see world.py."""

import asyncio

import pytest
from knarr.cluster.refusal import Refusal
from knarr.volumes.commands import actions

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM

UNIT = 16 << 10


@pytest.fixture(autouse=True)
def small_disks(world):
    for host in world.hosts.values():
        host.capacity = 100 * UNIT
    world.add_claim(content="x" * 20 * UNIT)


def add_to_bin(world, name, units, node="a"):
    world.add_claim(f"mail/{name}", node, "x" * units * UNIT)
    return world.delete_claim(f"mail/{name}")


def leave_free(world, units, node="a"):
    host = world.hosts[node]
    host.other_bytes += host.available() - units * UNIT


def entries(world, node="a"):
    return [entry.id for entry in world.hosts[node].volumes.bin.entries()]


def accepted_in(state):
    assert state.phase == "failed" and "would delete for good" in state.error
    return state.hint.partition("--accept-loss ")[2].split(",")


def assert_nothing_happened(world):
    assert not any(step.startswith(("fetch", "receive", "delete pods")) for step in world.steps)


@pytest.mark.parametrize(("free", "count"), [(36, 0), (34, 1), (29, 2), (24, 3)])
@on_jumping_clock
async def test_a_restore_lists_what_the_bin_would_lose_and_needs_all_of_it_accepted(world, free, count):
    await world.back_up()
    binned = [add_to_bin(world, "old", 5), add_to_bin(world, "new", 5)]
    leave_free(world, free)
    world.add_pod()
    lost = [*binned, CLAIM][:count]
    for accepted in ([], lost[:-1]) if lost else ():
        assert accepted_in(await world.restore(stop_pods=True, accept=accepted)) == lost
        assert_nothing_happened(world)
        assert entries(world) == binned
    state = await world.restore(stop_pods=True, accept=[*binned, CLAIM] if lost else [])
    said = "\n".join(state.messages)
    is_kept = CLAIM not in lost
    assert (state.phase, len(entries(world))) == ("done", len(binned[count:]) + is_kept)
    assert entries(world)[: len(binned[count:])] == binned[count:]
    assert ("to take this back" in said, "is not kept" in said) == (is_kept, not is_kept)


@on_jumping_clock
async def test_nothing_is_deleted_for_a_copy_that_cannot_fit(world):
    await world.back_up()
    entry = add_to_bin(world, "old", 5)
    leave_free(world, 19)
    state = await world.restore(accept=[entry, CLAIM])
    assert "is too full" in state.error and entries(world) == [entry]


@on_jumping_clock
async def test_an_abandoned_copy_goes_without_a_question(world):
    await world.back_up()
    (world.hosts["a"].volumes.begin_copy("0000abcd", CLAIM) / "file").write_text("x" * 10 * UNIT)
    leave_free(world, 30)
    assert (await world.restore()).phase == "done" and "0000abcd" not in entries(world)


@on_jumping_clock
async def test_a_copy_of_an_entry_does_not_cost_that_entry_unasked(world):
    entry = world.delete_claim()
    leave_free(world, 30)
    assert accepted_in(await world.restore("shop/look")) == [entry]
    assert (await world.restore()).phase == "done"


@pytest.mark.parametrize("node", ["a", "b"])
@on_jumping_clock
async def test_data_is_not_replaced_unasked_if_its_node_has_no_bin(world, node):
    await world.back_up()
    entry = add_to_bin(world, "other", 0, "b")
    world.hosts["a"].retention_seconds = 0
    assert accepted_in(await world.restore(node=node)) == [CLAIM]
    assert (await world.restore(node=node, accept=[CLAIM])).phase == "done" and entry in entries(world, "b")


@on_jumping_clock
async def test_a_disk_that_fills_during_the_copy_stops_no_pod(world):
    await world.back_up()
    world.add_pod()
    world.at("end of the fetch", lambda: leave_free(world, 14))
    assert accepted_in(await world.restore(stop_pods=True)) == [CLAIM]
    assert (world.pods(), entries(world)) == (["db"], [])


@on_jumping_clock
async def test_the_full_disk_of_the_old_node_keeps_the_replaced_data(world):
    await world.back_up()
    world.at("end of the fetch", lambda: leave_free(world, 14))
    state = await world.restore(node="b")
    assert (state.phase, [reason for reason, _ in world.bin("a")]) == ("done", ["replaced"])
    assert any("node a is left low on disk space" in each for each in state.messages)


@on_jumping_clock
async def test_a_restore_counts_what_another_task_is_about_to_copy(world):
    await world.back_up()
    entry = add_to_bin(world, "old", 10)
    leave_free(world, 50)
    world.at("fetch on a", lambda: None, seconds=10)
    async with running(world.restore("shop/one")):
        await asyncio.sleep(5)
        assert accepted_in(await world.restore("shop/two")) == [entry]


@on_jumping_clock
async def test_a_volume_in_use_needs_room_for_its_largest_file_twice(world):
    world.add_pod()
    leave_free(world, 40, "b")
    state = await world.run("move", node="b")
    assert "is too full" in state.error and "stop its pods first" in state.hint
    assert_nothing_happened(world)
    world.workers.clear()
    assert (await world.run("move", node="b")).phase == "done"


@on_jumping_clock
async def test_a_volume_that_has_outgrown_the_new_disk_keeps_its_pod(world):
    world.add_pod()
    world.at("end of the first pass", lambda: world.write("x" * 50 * UNIT))
    assert "is too full" in (await world.run("move", node="b")).error
    assert (world.pods(), entries(world, "b")) == (["db"], [])


@pytest.mark.parametrize("answer", [None, False, True])
@on_jumping_clock
async def test_the_command_deletes_only_after_a_yes_to_the_list(world, answer):
    entry = add_to_bin(world, "old", 10, "b")
    leave_free(world, 30, "b")
    questions = []

    def agrees(question):
        questions.append(question)
        return answer

    async with running(world.serve_tasks()):
        if answer:
            await actions.move(world.api, [CLAIM], "b", (), agrees)
        else:
            with pytest.raises(Refusal, match=f"for good: {entry} .claim mail/old, deleted at"):
                await actions.move(world.api, [CLAIM], "b", (), None if answer is None else agrees)
    assert (world.data()[0], entries(world, "b")) == (("b", []) if answer else ("a", [entry]))
    assert [entry in question for question in questions] == ([] if answer is None else [True])


@pytest.mark.parametrize("operation", ["move", "restore"])
@on_jumping_clock
async def test_a_diverged_directory_on_the_new_node_is_not_put_into_the_bin(world, operation):
    await world.back_up()
    world.set_ready("a", False)
    await world.restore(node="b")
    world.set_ready("a", True)
    if operation == "move":
        state = await world.run("move", node="a")
    else:
        state = await world.restore(source="backup", node="a", again=True)
    assert state.error.startswith("node a has another directory of shop/data")
    assert "--from pvc-data@a --as shop/data-old" in state.hint and entries(world) == []
    await world.restore("shop/data-old", source="pvc-data@a")
    assert (await world.run("move", node="a")).phase == "done"
