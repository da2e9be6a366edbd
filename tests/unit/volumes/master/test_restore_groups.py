"""Goal: a pod never starts with volumes from different moments, whatever is killed on the way.
Method: runs the real command and task, and looks at what a pod would find before each step; see world.py."""

import asyncio
import json
import shutil
from dataclasses import replace

import pytest
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import name_of
from knarr.volumes.commands import actions
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.master import objects, partners, tasks
from knarr.volumes.master.sources import Source
from knarr.volumes.master.tasks import Request

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM, files_in

WAL = "shop/wal"
BOTH = [CLAIM, WAL]


@pytest.fixture(autouse=True)
def database(world):
    for claim in BOTH:
        world.add_claim(claim)
    world.add_pod(claims=BOTH)


def write(world, content):
    for claim in BOTH:
        world.write(content, claim)


def contents(world):
    return [world.data(claim)[1]["file"] for claim in BOTH]


def request(claim=CLAIM, source="", **options):
    return Request(
        "restore", [claim], {"of": claim, "from": source, "node": "", "stop_pods": True, "only": False} | options
    )


async def restore(world, claim=CLAIM, source="", **options):
    async with running(world.serve_tasks()):
        await actions.run(world.api, request(claim, source, **options))


async def back_up_and_change(world):
    await world.back_up(*BOTH)
    write(world, "second")


def remove_group_tags(world):
    for path in (world.root / "backups").glob("*/*/snapshots/*"):
        snapshot = json.loads(path.read_text())
        tags = [tag for tag in snapshot["tags"] if not tag.startswith(("group=", "claims="))]
        path.write_text(json.dumps(snapshot | {"tags": tags}))


@pytest.mark.parametrize("claim", BOTH)
@on_jumping_clock
async def test_a_group_is_restored_and_taken_back_as_a_whole(world, capsys, claim):
    await back_up_and_change(world)
    await restore(world, claim)
    assert (contents(world), world.held(), world.steps.count("delete pods db")) == (["first"] * 2, [], 1)
    assert volume_tasks.unresolved_restores(volume_tasks.summarize(await tasks.list_config_maps(world.api))) == []
    assert world.events.count(("Warning", "VolumeRestoreFailed")) == 0
    *_, back_claim, _, entry, _ = [line for line in capsys.readouterr().out.splitlines() if "back:" in line][-1].split()
    with pytest.raises(Refusal, match="was already restored"):
        await restore(world, WAL)
    await restore(world, back_claim, entry)
    assert contents(world) == ["second"] * 2


@pytest.mark.parametrize("node", ["a", "b"])
@pytest.mark.parametrize("kill_at", range(6, 42, 2))
@on_jumping_clock
async def test_a_pod_finds_no_mixture_even_if_the_holds_lapse(world, monkeypatch, node, kill_at):
    async def look(text):
        volumes = [world.volume(claim) for claim in BOTH]
        if all(volumes) and len(hosts := set(map(objects.host_of, volumes))) == 1:
            found = [files_in(world.hosts[min(hosts)].volumes.locate(name_of(each))) for each in volumes]
            seen.add(tuple(each["file"] for each in found) if all(found) else "waits")
        await step(text)

    await back_up_and_change(world)
    seen = set()
    step = world.step
    monkeypatch.setattr(world, "step", look)
    world.at(kill_at, world.kill_runner)
    state = await world.run("restore", BOTH, **request(node=node).options)
    assert (state.error, contents(world), world.data(WAL)[0]) == ("", ["first"] * 2, node)
    assert seen - {"waits"} == {("second", "second"), ("first", "first")}
    assert [files["file"] for _, files in world.bin("a")] == ["second"] * 2


@on_jumping_clock
async def test_a_group_that_has_begun_to_switch_is_not_cancelled(world):
    await back_up_and_change(world)
    world.at("retire on a", world.cancel_tasks, seconds=5)
    world.at("install on a", world.kill_runner)
    await world.run("restore", BOTH, **request().options)
    assert contents(world) == ["first"] * 2


@on_jumping_clock
async def test_a_restore_that_fails_between_two_volumes_can_be_repeated(world):
    await back_up_and_change(world)
    world.at("install on a", lambda: world.fail("install on a", Refusal("the disk is broken")))
    state = await world.run("restore", BOTH, **request().options)
    assert "run the restore again" in state.messages[-1]
    with pytest.raises(OSError):
        world.directory(WAL)
    await restore(world)
    assert contents(world) == ["first"] * 2


@on_jumping_clock
async def test_the_same_command_follows_an_interrupted_restore_of_a_group(world, capsys):
    await back_up_and_change(world)
    world.at("fetch on a", lambda: None, seconds=20)
    async with running(world.serve_tasks()):
        async with running(actions.run(world.api, request(again=True))):
            await asyncio.sleep(5)
        await actions.run(world.api, request())
    assert "under way already" in capsys.readouterr().err and len(world.bin("a")) == 2


@on_jumping_clock
async def test_a_group_whose_other_backup_is_gone_is_restored_only_on_request(world):
    await back_up_and_change(world)
    shutil.rmtree(world.root / "backups" / WAL)
    with pytest.raises(Refusal, match="together with one of shop/wal, which is gone"):
        await restore(world)
    await restore(world, only=True)
    assert contents(world) == ["first", "second"]


@on_jumping_clock
async def test_a_new_cluster_gets_the_whole_group(world):
    await back_up_and_change(world)
    world.workers.clear()
    world.api.remove(PODS, "db", "shop")
    for claim in BOTH:
        world.hosts["a"].volumes.purge(world.delete_claim(claim))
    await restore(world, WAL)
    assert contents(world) == ["first"] * 2


@on_jumping_clock
async def test_claims_that_were_deleted_together_come_back_together_for_their_pod(world):
    world.workers.clear()
    for claim in BOTH:
        world.delete_claim(claim)
        world.add_claim(claim, content="empty", name=f"pvc-new-{claim[5:]}")
    await restore(world, source="bin")
    assert contents(world) == ["first"] * 2


@on_jumping_clock
async def test_an_undo_restores_the_claims_of_a_group_one_by_one(world):
    remove_pod(world)
    for claim in BOTH:
        world.delete_claim(claim)
    for claim in BOTH:
        options = {"of": claim, "from": "bin", "node": "", "stop_pods": False}
        assert (await world.run("restore", [claim], **options)).error == ""
    assert contents(world) == ["first"] * 2


def remove_pod(world, name="db"):
    world.workers.clear()
    world.api.remove(PODS, name, "shop")


@pytest.mark.parametrize("is_recreated", [False, True])
@pytest.mark.parametrize("loss_of_wal", ["delete_claim", "forget_claim"])
@pytest.mark.parametrize("loss_of_data", ["delete_claim", "forget_claim"])
@on_jumping_clock
async def test_claims_of_a_pod_that_is_gone_come_back_together(world, loss_of_data, loss_of_wal, is_recreated):
    remove_pod(world)
    world.add_pod("reader", claims=[CLAIM])
    remove_pod(world, "reader")
    world.add_claim("shop/other")
    world.delete_claim("shop/other")
    for claim, loss in zip(BOTH, (loss_of_data, loss_of_wal), strict=True):
        getattr(world, loss)(claim)
        await asyncio.sleep(600)
        if is_recreated:
            world.add_claim(claim, content="empty", name=f"pvc-new-{claim[5:]}")
    await restore(world)
    assert (contents(world), world.volume("shop/other")) == (["first"] * 2, None)


@on_jumping_clock
async def test_restored_claims_stay_together_before_a_pod_has_used_them(world):
    remove_pod(world)
    for _ in range(2):
        for claim in BOTH:
            world.delete_claim(claim)
        await restore(world, WAL)
        assert contents(world) == ["first"] * 2


@on_jumping_clock
async def test_a_claim_whose_partner_has_left_the_bin_is_restored_only_on_request(world):
    remove_pod(world)
    world.delete_claim()
    world.hosts["a"].volumes.purge(world.delete_claim(WAL))
    with pytest.raises(Refusal, match="used together with shop/wal"):
        await restore(world)
    await restore(world, only=True)
    assert world.data() == ("a", {"file": "first"})


@on_jumping_clock
async def test_a_partner_that_no_pod_has_used_since_needs_no_warning(world, capsys):
    remove_pod(world)
    world.delete_claim()
    await restore(world)
    assert contents(world) == ["first"] * 2 and "warning" not in capsys.readouterr().err


@on_jumping_clock
async def test_claims_that_were_deleted_together_without_a_record_of_their_pod_are_named(world):
    for claim in ("shop/one", "shop/two"):
        world.add_claim(claim)
        world.delete_claim(claim)
    with pytest.raises(Refusal, match="deleted together with shop/two"):
        await restore(world, "shop/one")


@pytest.mark.parametrize("has_pod", [True, False])
@on_jumping_clock
async def test_backups_of_an_older_release_are_matched_by_their_times(world, has_pod):
    await back_up_and_change(world)
    oldest = world.result().id
    await world.back_up(*BOTH)
    remove_group_tags(world)
    if not has_pod:
        world.workers.clear()
        world.api.remove(PODS, "db", "shop")
    await restore(world, source=oldest)
    assert contents(world) == ["first"] * 2


@pytest.mark.parametrize(
    ("note", "own", "theirs", "wanted"),
    [
        ("hook", [0, 100], [90, 190], 90),
        ("frozen", [0, 100], [-1, 99], -1),
        ("hook", [0, 100], [101], None),
        ("hook", [0], [-5, 4000], None),
    ],
)
def test_an_older_backup_belongs_only_to_the_run_that_made_it(note, own, theirs, wanted):
    backup = Source("backup", "id", CLAIM, "a", 0, 0, "origin", note)
    others = [replace(backup, claim=WAL, time=time) for time in theirs]
    found = partners.from_same_run(backup, [replace(backup, time=time) for time in own], others)
    assert (found and found.time) == wanted


@pytest.mark.parametrize("has_pod", [True, False])
@on_jumping_clock
async def test_a_claim_of_the_pod_that_is_left_as_it_is_gets_a_warning(world, capsys, has_pod):
    if not has_pod:
        remove_pod(world)
    await world.back_up(CLAIM)
    await restore(world)
    assert "warning: its pods also use shop/wal" in capsys.readouterr().err


@pytest.mark.parametrize("when", ["before", "during the copy"])
@pytest.mark.parametrize(("operation", "deleted"), [("move", "data"), ("move", "wal"), ("restore", "wal")])
@on_jumping_clock
async def test_no_pod_is_stopped_that_keeps_a_deleted_claim_alive(world, operation, deleted, when):
    def delete():
        world.api.change(PERSISTENT_VOLUME_CLAIMS, deleted, {"metadata": {"deletionTimestamp": "x"}}, "shop")

    await back_up_and_change(world)
    copy = "end of the fetch" if operation == "restore" else "end of the first pass"
    delete() if when == "before" else world.at(copy, delete)
    claims = [CLAIM, WAL] if operation == "move" else [CLAIM]
    state = await world.run(operation, claims, **request(node="b", only=True).options)
    assert f"claim shop/{deleted} is being deleted" in state.error
    assert (world.pods(), contents(world), copy in world.steps) == (["db"], ["second"] * 2, when != "before")
