"""Goal: a restore passes over no newer or damaged source in silence, and does not repeat itself unasked.
Method: runs the real tasks; see world.py."""

import asyncio
import shutil

import pytest
from knarr.client.resources import NODES
from knarr.cluster.refusal import Refusal
from knarr.volumes.commands import actions
from knarr.volumes.master.scheduler import Scheduler
from knarr.volumes.master.sources import Source
from knarr.volumes.master.tasks import Request

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM


@pytest.fixture(autouse=True)
def bound_claim(world):
    world.add_claim()


def content(world):
    return world.data()[1]["file"]


async def make_two_backups(world):
    """Returns their files."""
    await world.back_up()
    world.write("second")
    await world.back_up()
    world.write("third")
    return [world.root / "backups" / CLAIM / "snapshots" / each["id"] for each in world.snapshots()]


@pytest.mark.parametrize("first", ["backup", "id", "bin"])
@on_jumping_clock
async def test_a_repeated_restore_needs_consent(world, first):
    await world.back_up()
    source = world.result().id if first == "id" else ""
    if first == "bin":
        world.delete_claim()
    await world.restore(source=source)
    world.write("newer")
    await world.run("move", node="b")
    state = await world.restore(source=source)
    assert "was already restored at" in state.error and "--again" in state.hint and content(world) == "newer"
    request = Request("restore", [CLAIM], {"of": CLAIM, "from": source, "node": "", "stop_pods": False})
    async with running(world.serve_tasks()):
        await actions.run(world.api, request, lambda question: "already restored" in question)
    assert content(world) == "first"


@pytest.mark.parametrize("change", ["new backup", "other backup", "lost directory"])
@on_jumping_clock
async def test_a_restore_for_another_reason_is_no_repetition(world, change):
    older, _ = await make_two_backups(world)
    await world.restore()
    if change == "new backup":
        await world.back_up()
    elif change == "lost directory":
        shutil.rmtree(world.directory())
    assert (await world.restore(source=older.name if change == "other backup" else "")).phase == "done"


@pytest.mark.parametrize("fault", ["cannot be read", "is gone"])
@pytest.mark.parametrize("claim", [CLAIM, "shop/copy"])
@on_jumping_clock
async def test_an_older_backup_takes_the_place_of_the_newest_only_by_its_id(world, fault, claim):
    older, newest = await make_two_backups(world)
    newest.unlink() if fault == "is gone" else newest.write_text("")
    state = await world.restore(claim)
    assert newest.name[:8] in state.error and fault in state.error and content(world) == "third"
    assert state.hint.endswith(f"--from {older.name[:8]}")
    assert world.result().is_damaged == (fault == "cannot be read")
    await world.restore(claim, source=older.name[:8])
    assert world.data(claim)[1] == {"file": "first"}


@on_jumping_clock
async def test_a_damaged_backup_of_unknown_age_is_refused_and_an_older_one_is_named(world):
    older, _ = await make_two_backups(world)
    older.write_text("")
    assert f"the backup {older.name[:8]} cannot be read" in (await world.restore("shop/copy")).messages[0]
    shown = []
    async with running(world.serve_tasks()):
        with pytest.raises(Refusal, match=f"the backup {older.name[:8]} cannot be read"):
            await actions.list_backups(world.api, CLAIM, "", shown.extend)
    assert len(shown) == 1
    world.hosts["a"].volumes.purge(world.delete_claim())
    assert "cannot be read. The newest that can be read is" in (await world.restore()).error


@pytest.mark.parametrize(
    ("situation", "wanted", "is_named"),
    [
        ("lost", "newer", False),
        ("there", "first", True),
        ("backed up since", "newest", False),
        ("restored", "first", True),
    ],
)
@on_jumping_clock
async def test_what_a_move_has_left_is_taken_if_it_is_the_newest_data_in_reach(world, situation, wanted, is_named):
    await world.back_up()
    world.write("newer")
    await asyncio.sleep(5)
    await world.run("move", node="b")
    (entry,) = world.hosts["a"].volumes.bin.entries()
    await asyncio.sleep(5)
    if situation == "backed up since":
        world.write("newest")
        await world.back_up()
    elif situation == "restored":
        await world.restore()
    if situation != "there":
        world.api.remove(NODES, "b")
    state = await world.restore(node="a")
    assert content(world) == wanted
    assert any(line.startswith("warning") and entry.id in line for line in state.messages) == is_named


@on_jumping_clock
async def test_the_newest_backup_is_looked_up_until_the_backups_can_be_read(world):
    await world.back_up()
    made = world.result().id
    world.restic_errors["snapshots"] = "the disk is away"
    await world.restore(source=world.delete_claim())
    scheduler = Scheduler(world.api, world.config, lambda: None)

    async def repeat():
        await asyncio.sleep(60)
        task = await scheduler._repeat_lookups({CLAIM: world.volume()}, [])
        assert await scheduler._repeat_lookups({CLAIM: world.volume()}, []) is None
        return task and (await world.finish(task)).phase

    assert (await repeat(), world.result().id) == ("done", "")
    world.restic_errors.clear()
    assert (await repeat(), world.result().id) == ("done", made)
    assert await repeat() is None


def test_a_saved_source_has_only_the_keys_that_older_releases_know():
    known = {"kind", "id", "claim", "node", "time", "used", "origin", "note", "cluster", "series", "length", "details"}
    assert Source("backup", "id", CLAIM, "a", 0, 0, "", "", group="g").saved().keys() == known
