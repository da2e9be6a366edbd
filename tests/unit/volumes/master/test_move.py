"""Goal: a move ends with all data on exactly one node, whatever is refused, cancelled or killed on the way.
Method: runs the real task against the agents' real jobs and directories; see world.py."""

import asyncio
import shutil

import pytest
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import name_of
from knarr.volumes.master import binding, objects
from knarr.volumes.master.inventory import read_node

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.master.world import CLAIM

FIRST = {"file": "first"}
WHOLE = FIRST | {"last": "words"}
SWITCH = ["install on b", "retire on a", "patch persistentvolumes pvc-data", "create persistentvolumes pvc-data"]


@pytest.fixture(autouse=True)
def used_claim(world):
    world.add_claim()
    world.add_pod()


def assert_moved(world, state):
    assert (state.phase, state.error) == ("done", "")
    assert world.data() == ("b", WHOLE)
    assert (world.bin("a"), world.bin("b")) == ([("moved", WHOLE)], [])
    assert (world.directories("a"), world.hosts["a"].volumes.names(), world.pods()) == ([], [], [])


def assert_undone(world, state, error):
    assert state.phase == "failed" and error in state.error
    node, files = world.data()
    assert node == "a" and files.items() >= FIRST.items()
    assert (world.bin("a"), world.bin("b"), world.directories("b"), world.held()) == ([], [], [], [])
    assert world.hosts["b"].volumes.names() == []


@on_jumping_clock
async def test_the_pod_stops_only_for_the_last_pass_and_the_api_changes_last(world):
    (before,) = (await read_node(world.api, "a", False))["volumes"]
    state = await world.run("move", node="b")
    assert_moved(world, state)
    order = ["end of the first pass", "delete pods db", "end of the last pass", *SWITCH, "delete pods db-next"]
    assert list(dict.fromkeys(step for step in world.steps if step in order)) == order
    assert state.messages[0] == "moving shop/data from node a to node b"
    assert state.messages[1].startswith("shop/data is now on node b; the old directory is in the bin of node a as ")
    assert (world.events, world.held()) == ([("Normal", "VolumeMoved")], [])
    assert world.steps.count("delete pods db") == 1
    volume = world.volume()
    assert volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    assert binding.FINALIZER in volume["metadata"]["finalizers"]
    (after,) = (await read_node(world.api, "b", False))["volumes"]
    assert (after["origin"], after["series"]) == (before["origin"], before["series"])
    of_older_masters = {"group", "old_node", "claims", "tokens", "volumes", "lineages", "must_finish"}
    assert set(state.plan) == of_older_masters | {"reservation", "is_checked"}


@pytest.mark.parametrize(
    "step",
    [
        *("prepare on a", "end of the first pass", "delete pods db", "end of the last pass", *SWITCH),
        *("delete persistentvolumes pvc-data", "delete pods db-next", "release on a"),
    ],
)
@on_jumping_clock
async def test_the_next_runner_finishes_a_killed_move(world, step):
    world.at(step, world.kill_runner)
    state = await world.run("move", node="b")
    assert_moved(world, state)
    assert (world.interferences, len(state.messages)) == ({}, 2)
    assert world.steps.count("end of the last pass") == 1 + (step == "end of the last pass")


@on_jumping_clock
async def test_a_runner_that_dies_before_it_records_the_switch_is_continued(world):
    world.at("retire on a", lambda: world.at("patch configmaps", world.kill_runner))
    assert_moved(world, await world.run("move", node="b"))
    assert world.steps.count("retire on a") == 2


@pytest.mark.parametrize("step", ["prepare on a", "end of the first pass", "end of the last pass"])
@on_jumping_clock
async def test_a_cancelled_move_leaves_the_volume_where_it_was(world, step):
    world.at(step, world.cancel_tasks, seconds=5)
    assert_undone(world, await world.run("move", node="b"), "the move of shop/data was cancelled")
    assert world.events == [("Warning", "VolumeMoveFailed")]


@pytest.mark.parametrize("step", SWITCH[:3])
@on_jumping_clock
async def test_a_move_that_switches_directories_is_not_cancelled(world, step):
    world.at(step, world.cancel_tasks, seconds=5)
    assert_moved(world, await world.run("move", node="b"))


@pytest.mark.parametrize("kill_at", ["", "retire on b"])
@on_jumping_clock
async def test_the_move_begins_again_if_the_hold_has_lapsed_and_a_pod_may_have_written(world, kill_at):
    def lapse_and_write():
        world.hosts["a"].volumes.holds.release("pvc-data")
        world.write("newer")

    world.at("retire on a", lapse_and_write)
    world.at(kill_at, world.kill_runner)
    assert (await world.run("move", node="b")).phase == "done"
    assert (world.data(), world.bin("b")) == (("b", WHOLE | {"file": "newer"}), [])
    assert world.steps.count("install on b") == 2


@pytest.mark.parametrize("kill_at", ["", "install on a", "purge on b"])
@on_jumping_clock
async def test_a_failure_between_two_volumes_of_a_pod_takes_both_back(world, kill_at):
    world.add_claim("shop/logs", content="logs")

    def fail_the_second():
        asyncio.get_running_loop().call_soon(world.fail, "retire on a", Refusal("the disk is broken", "replace it"))

    world.at("retire on a", fail_the_second)
    world.at(kill_at, world.kill_runner)
    state = await world.run("move", [CLAIM, "shop/logs"], node="b")
    assert_undone(world, state, "the disk is broken")
    assert (state.hint, world.data("shop/logs")) == ("replace it", ("a", {"file": "logs"}))


@on_jumping_clock
async def test_an_undo_leaves_another_directory_of_the_same_name_alone(world):
    other = world.hosts["b"].volumes.default / "pvc-data"
    world.at("end of the first pass", other.mkdir)
    world.add_pod("stray", "b", has_controller=False)
    world.api.objects.popitem()  # Only its node still knows it.
    state = await world.run("move", node="b")
    assert state.error == "a pod on node b uses a directory pvc-data there"
    assert other.is_dir() and world.data() == ("a", WHOLE) and "retire on b" not in world.steps


@on_jumping_clock
async def test_only_the_volumes_that_are_elsewhere_move(world):
    world.add_claim("shop/logs", "b")
    assert (await world.run("move", node="a")).messages == ["shop/data is on node a already"]
    assert set(world.steps) == {"patch configmaps"}
    state = await world.run("move", [CLAIM, "shop/logs"], node="b")
    assert_moved(world, state)


def on_a_third_node(world):
    world.add_node("c")
    world.add_claim("shop/logs", "c")
    return [CLAIM, "shop/logs"]


def change(resource, name, patch, namespace=""):
    return lambda world: world.api.change(resource, name, patch, namespace) and None


def with_unmovable_claim(world):
    world.add_claim("shop/logs")
    world.add_pod("x", claims=[CLAIM, "shop/logs"])


def needing(resource, amount):
    """Node b has 2 CPUs and 2Gi of memory, and a pod there requests half of each."""

    def arrange(world):
        world.api.change(NODES, "b", {"status": {"allocatable": {"pods": "9", "cpu": "2", "memory": "2Gi"}}})
        world.add_pod("there", "b", claims=[], overhead={"cpu": "1", "memory": "1Gi"})
        world.add_pod("x", overhead={resource: amount})

    return arrange


TAINT = {"key": "k", "effect": "NoSchedule"}
REFUSALS = {
    "there is no node b": lambda world: world.api.remove(NODES, "b"),
    "node b is not ready": lambda world: world.set_ready("b", False),
    "node b has no directory for local": change(NODES, "b", {"metadata": {"annotations": None}}),
    "node b is cordoned": change(NODES, "b", {"spec": {"unschedulable": True}}),
    "pod db does not tolerate the taints": change(NODES, "b", {"spec": {"taints": [TAINT]}}),
    "node b lacks cpu (1500m needed, 1 free) for pod db, x": needing("cpu", "1500m"),
    "node b lacks memory (2Gi needed, 1Gi free)": needing("memory", "2Gi"),
    "node b lacks example.com/gpu (1 needed, 0 free)": needing("example.com/gpu", "1"),
    "pod x also uses the claim shop/logs, which node b cannot mount": with_unmovable_claim,
    "pod x cannot run on node b": lambda world: world.add_pod("x", nodeSelector={objects.HOSTNAME: "a"}),
    "pod x uses the claim, and has no controller": lambda world: world.add_pod("x", has_controller=False),
    "node a, which has the volume of shop/data, is not ready": lambda world: world.set_ready("a", False),
    "node a, which has the volume of shop/data, has left": lambda world: world.api.remove(NODES, "a"),
    "shop/data, shop/logs are on different nodes": on_a_third_node,
    "there is no claim shop/data": lambda world: world.forget_claim(),
    "claim shop/data has no volume": lambda world: world.api.remove(PERSISTENT_VOLUMES, "pvc-data"),
    "has no volume of the class local-path": change(
        PERSISTENT_VOLUMES, "pvc-data", {"metadata": {"annotations": None}}
    ),
    "no volume of the class local-path": change(PERSISTENT_VOLUMES, "pvc-data", {"spec": {"nodeAffinity": None}}),
    "volume of the class local-path": change(PERSISTENT_VOLUMES, "pvc-data", {"spec": {"local": {"path": "/srv"}}}),
    "which is another claim's": change(PERSISTENT_VOLUME_CLAIMS, "data", {"metadata": {"uid": "new"}}, "shop"),
}


@pytest.mark.parametrize("error", REFUSALS)
@on_jumping_clock
async def test_a_refused_move_touches_nothing(world, error):
    state = await world.run("move", REFUSALS[error](world) or [CLAIM], node="b")
    assert error in state.error
    assert (set(world.steps), state.messages) == ({"patch configmaps"}, [])


@on_jumping_clock
async def test_no_pod_is_stopped_if_the_new_node_fills_up_during_the_copy(world):
    world.at("end of the first pass", lambda: needing("cpu", "2")(world))
    assert_undone(world, await world.run("move", node="b"), "node b lacks cpu")
    assert "delete pods db" not in world.steps


@on_jumping_clock
async def test_pods_that_do_not_use_the_volume_yet_or_any_more_are_no_obstacle(world):
    world.add_pod("unscheduled", None, has_controller=False, is_running=False)
    world.add_pod("other", claims=["shop/other"], has_controller=False, is_running=False)
    world.add_pod("there", "b", is_running=False)
    for name, patch in (
        ("ended", {"status": {"phase": "Succeeded"}}),
        ("going", {"metadata": {"deletionTimestamp": "x"}}),
    ):
        world.add_pod(name, has_controller=False, is_running=False)
        world.api.change(objects.PODS, name, patch, "shop")
    assert (await world.run("move", node="b")).phase == "done"
    assert world.pods() == ["ended", "other", "there", "unscheduled"]
    assert "delete pods going" not in world.steps


@on_jumping_clock
async def test_a_bare_pod_that_starts_during_the_copy_is_not_deleted(world):
    world.at("end of the first pass", lambda: world.add_pod("bare", has_controller=False))
    assert_undone(world, await world.run("move", node="b"), "pod bare uses the claim, and has no controller")
    assert world.pods() == ["bare", "db"]


@on_jumping_clock
async def test_a_claim_that_is_deleted_during_the_copy_stays_in_the_bin(world):
    world.workers.clear()
    world.at("end of the first pass", world.delete_claim)
    state = await world.run("move", node="b")
    assert state.error == "claim shop/data was deleted during the move"
    assert (world.bin("a"), world.bin("b")) == ([("deleted", FIRST)], [])


@on_jumping_clock
async def test_a_claim_that_is_created_again_during_the_copy_keeps_its_new_volume(world):
    def recreate():
        world.forget_claim()
        world.add_claim(name="pvc-new")

    world.at("end of the last pass", recreate)
    assert_undone(world, await world.run("move", node="b"), "deleted and created again")


@on_jumping_clock
async def test_a_missing_directory_is_not_moved_as_an_empty_one(world):
    shutil.rmtree(world.directory())
    assert (await world.run("move", node="b")).error == "the directory of pvc-data is missing on node a"
    assert (objects.host_of(world.volume()), world.directories("b")) == ("a", [])


@on_jumping_clock
async def test_the_copy_is_held_in_the_bin_and_the_progress_is_saved(world):
    seen = []

    def look():
        (entry,) = world.hosts["b"].volumes.bin.entries()
        seen.append(world.hosts["b"].volumes.purge(entry.id))
        seen.append('"progress": "shop/data: copying"' in world.api.all(CONFIG_MAPS)[0]["data"]["state"])

    world.at("end of the first pass", lambda: asyncio.get_running_loop().call_later(70, look), seconds=71)
    await world.run("move", node="b")
    assert seen == [False, True]


@on_jumping_clock
async def test_the_node_of_a_volume_is_found_by_its_label(world):
    node = world.api.find(NODES, "a")
    world.api.store(NODES, node | {"metadata": {"name": "renamed", "labels": {objects.HOSTNAME: "a"}}})
    world.api.change(NODES, "a", {"metadata": {"labels": {objects.HOSTNAME: "other"}}})
    assert name_of(await objects.node_of(world.api, world.volume())) == "renamed"


@on_jumping_clock
async def test_a_move_does_not_promise_an_old_directory_that_the_bin_drops(world):
    world.hosts["a"].retention_seconds = 0
    state = await world.run("move", node="b")
    assert "switched off" in state.messages[-1] and "is in the bin" not in state.messages[-1]
