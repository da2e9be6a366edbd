"""Goal: a restore brings back the right data, and keeps what it replaces, whatever is refused or killed on the way.
Method: runs the real task against the agents' real jobs and directories; see world.py."""

import asyncio
import shutil
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.env import Sources
from knarr.agent.pods.referenced_objects import volume_of
from knarr.agent.volumes import Context, PodVolumes
from knarr.client.resources import (
    NAMESPACES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    STORAGE_CLASSES,
)
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, name_of
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.master import binding, masters, sources

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.master.world import CLAIM

FIRST = {"file": "first"}
SECOND = {"file": "second"}
STOPPED = SECOND | {"last": "words"}
COPY = "shop/copy"


@pytest.fixture(autouse=True)
def bound_claim(world):
    world.add_claim()


async def back_up_and_change(world):
    await world.back_up()
    world.write("second")
    world.events.clear()


def assert_untouched(world, state, error):
    assert state.phase == "failed" and error in state.error
    assert (world.data(), world.bin("a"), world.bin("b"), world.held()) == (("a", SECOND), [], [], [])


@on_jumping_clock
async def test_a_backup_replaces_the_data_which_can_be_taken_back(world):
    await back_up_and_change(world)
    made = world.result()
    world.add_pod()
    state = await world.restore(stop_pods=True)
    assert (world.data(), world.bin("a"), world.held()) == (("a", FIRST), [("replaced", STOPPED)], [])
    assert world.steps.index("end of the fetch") < world.steps.index("delete pods db")
    assert (world.result(), world.events, world.pods()) == (made, [("Normal", "VolumeRestored")], ["db-next"])
    (entry,) = world.hosts["a"].volumes.bin.entries()
    undo = f"knarr volume restore {CLAIM} --from {entry.id} --stop-pods"
    assert state.messages == [
        f"restoring shop/data from the backup {made.id} (made at {made.time} by cluster 0123456789, 2.0 KiB)",
        f"what it had is in the bin of node a; to take this back: {undo}",
        "shop/data is restored on node a",
    ]
    assert "release on a" in world.steps and "retire on a" not in world.steps
    await world.back_up()
    await world.restore(source=entry.id)
    assert (world.data(), world.bin("a")) == (("a", STOPPED), [("replaced", FIRST)])
    assert world.result() == replace(made, target="")


@on_jumping_clock
async def test_a_claim_from_a_backup_belongs_to_its_release_again_but_a_copy_does_not(world):
    labels = {"app.kubernetes.io/managed-by": "Helm"}
    annotations = {"meta.helm.sh/release-name": "db", "knarr.dev/backup-every": "15m"}
    metadata = {"labels": labels, "annotations": annotations | {"pv.kubernetes.io/bind-completed": "yes"}}
    world.api.change(PERSISTENT_VOLUME_CLAIMS, "data", {"metadata": metadata}, "shop")
    await world.back_up()
    world.delete_claim()
    await world.restore(source="backup")
    await world.restore(COPY, source="backup")
    copy, restored = (each["metadata"] for each in world.api.all(PERSISTENT_VOLUME_CLAIMS))
    assert (restored["labels"], restored["annotations"]) == (labels, annotations)
    assert "labels" not in copy and "annotations" not in copy


@on_jumping_clock
async def test_a_claim_from_the_bin_belongs_to_its_release_again(world):
    labels, annotations = {"app.kubernetes.io/managed-by": "Helm"}, {"meta.helm.sh/release-name": "db"}
    metadata = {"labels": labels, "annotations": annotations | {"knarr.dev/backup": "false"}}
    world.api.change(PERSISTENT_VOLUME_CLAIMS, "data", {"metadata": metadata, "status": {"phase": "Bound"}}, "shop")
    container = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    spec = {"containers": [container], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}
    pod = {"metadata": {"name": "db", "namespace": "shop", "uid": "u"}, "spec": spec}
    lookup, local = partial(volume_of, world.api, pod), world.hosts["a"].volumes
    context = Context(pod, world.root / "pod", Sources, AsyncMock(), lookup, mounts=False, local=local)
    assert not await PodVolumes(context).setup()
    for _ in range(2):  # No pod mounts the volume before the second deletion.
        await world.restore(source=world.delete_claim())
        [restored] = (each["metadata"] for each in world.api.all(PERSISTENT_VOLUME_CLAIMS))
        assert (restored.get("labels"), restored.get("annotations")) == (labels, annotations)


@on_jumping_clock
async def test_data_from_the_bin_keeps_its_own_newest_backup(world):
    await world.back_up()
    await world.back_up()
    made = world.result()
    entry = world.delete_claim()
    world.add_claim(content="other", name="pvc-other")
    await world.back_up()
    world.delete_claim()
    await world.restore(source=entry)
    assert world.result() == replace(made, target="")
    await world.restore(source=world.delete_claim())
    assert world.result() == replace(made, target="")


@pytest.mark.parametrize("hangs", [False, True])
@on_jumping_clock
async def test_data_from_the_bin_is_restored_before_the_backups_are_read(world, monkeypatch, hangs):
    async def backups_of(*_):
        assert (world.data(), world.held()) == (("a", FIRST), [])
        if hangs:
            await asyncio.Event().wait()
        raise Refusal("the disk is not mounted", "mount it")

    monkeypatch.setattr(sources, "backups_of", backups_of)
    state = await world.restore(source=world.delete_claim())
    assert (state.phase, world.result()) == ("done", BackupResult())


STEPS = ["end of the fetch", "hold on a", "delete pods db", "install on b", "retire on a"]
STEPS += [f"{verb} persistentvolumes pvc-data" for verb in ("patch", "delete", "create")]


@pytest.mark.parametrize("step", STEPS)
@on_jumping_clock
async def test_the_next_runner_finishes_a_killed_restore_on_another_node(world, step):
    await back_up_and_change(world)
    world.add_pod()
    world.at(step, world.kill_runner)
    state = await world.restore(node="b", stop_pods=True)
    assert (state.error, world.data(), world.pods()) == ("", ("b", FIRST), [])
    assert (world.bin("a"), world.bin("b")) == ([("replaced", STOPPED)], [])
    assert (world.hosts["a"].volumes.names(), world.hosts["a"].volumes.holds.get("pvc-data")) == ([], None)
    assert world.steps.index("delete pods db") < world.steps.index("install on b")
    assert world.steps.count("fetch on b") == 1 + (step == "end of the fetch")
    assert world.steps.count("install on b") == 1 + (step == "install on b")
    assert "what it had is in the bin of node a" in state.messages[1]


@on_jumping_clock
async def test_an_install_that_was_not_recorded_does_not_replace_the_restored_data(world):
    await back_up_and_change(world)
    world.at("install on a", lambda: world.at("patch configmaps", world.kill_runner))
    assert (await world.restore()).phase == "done"
    assert (world.data(), world.bin("a")) == (("a", FIRST), [("replaced", SECOND)])


@on_jumping_clock
async def test_the_old_directory_is_retired_only_under_an_unbroken_hold(world):
    await back_up_and_change(world)
    world.at("retire on a", lambda: world.hosts["a"].volumes.holds.release("pvc-data"))
    await world.restore(node="b")
    assert (world.data(), world.bin("a"), world.steps.count("retire on a")) == (("b", FIRST), [("replaced", SECOND)], 2)


@on_jumping_clock
async def test_a_restore_waits_for_a_deleted_pod_whose_container_is_still_stopping(world):
    await back_up_and_change(world)
    world.add_pod()
    pod = world.api.find(PODS, "db", "shop")
    world.api.remove(PODS, "db", "shop")
    world.at("end of the fetch", lambda: asyncio.get_running_loop().call_later(20, world.stop_pod, pod))
    assert (await world.restore()).phase == "done"
    assert (world.data(), world.bin("a")) == (("a", FIRST), [("replaced", STOPPED)])


@pytest.mark.parametrize("node", ["", "b"])
@on_jumping_clock
async def test_pods_stop_only_with_permission(world, node):
    await back_up_and_change(world)
    world.add_pod()
    assert_untouched(world, await world.restore(node=node), "claim shop/data is in use by pod db")
    world.add_pod("bare", has_controller=False)
    assert_untouched(world, await world.restore(node=node, stop_pods=True), "pod bare uses the claim, and has no")
    assert not any(step.startswith("fetch") for step in world.steps)
    world.workers.clear()
    for name in ("db", "bare"):
        world.api.remove(PODS, name, "shop")
    world.at("end of the fetch", world.add_pod)
    assert_untouched(world, await world.restore(node=node), "claim shop/data is in use by pod db")
    assert world.pods() == ["db"]


@on_jumping_clock
async def test_a_pod_that_waits_for_its_missing_directory_is_no_obstacle(world):
    await world.back_up()
    shutil.rmtree(world.directory())
    world.add_pod(has_controller=False, is_running=False)
    state = await world.restore()
    assert (world.data(), world.pods(), len(state.messages)) == (("a", FIRST), ["db"], 2)


@on_jumping_clock
async def test_a_cancelled_restore_deletes_its_copy_unless_it_is_in_place(world):
    await back_up_and_change(world)
    world.at("end of the fetch", world.cancel_tasks, seconds=5)
    assert_untouched(world, await world.restore(), "was cancelled")
    assert world.events == [("Warning", "VolumeRestoreFailed")]
    world.at("install on a", world.cancel_tasks, seconds=5)
    assert ((await world.restore()).phase, world.data()) == ("done", ("a", FIRST))


@pytest.mark.parametrize("has_left", [False, True])
@on_jumping_clock
async def test_a_lost_node_is_replaced_only_on_request(world, has_left):
    await world.back_up()
    world.add_pod(has_controller=False)
    world.set_ready("a", False)
    if has_left:
        world.api.remove(NODES, "a")
    assert "node a, which has the volume of shop/data, " in (await world.restore(stop_pods=True)).error
    world.api.change(NODES, "b", {"spec": {"unschedulable": True}})
    assert (await world.restore(node="b", stop_pods=True)).error == "node b is cordoned"
    world.api.change(NODES, "b", {"spec": {"unschedulable": None}})
    state = await world.restore(node="b", stop_pods=True)
    assert (state.error, world.data(), world.api.all(PODS)) == ("", ("b", FIRST), [])
    assert not any(step.endswith("on a") for step in world.steps)
    assert any("a bin may have newer data: node a was not asked" in each for each in state.messages) != has_left


@pytest.mark.parametrize(("source", "copies"), [("", 0), ("bin", 0), ("backup", 1)])
@on_jumping_clock
async def test_a_deleted_claim_and_its_namespace_are_created_again(world, source, copies):
    await back_up_and_change(world)
    world.delete_claim()
    world.api.remove(NAMESPACES, "shop")
    state = await world.restore(source=source)
    assert (world.data(), len(world.bin("a"))) == (("a", FIRST if copies else SECOND), copies)
    assert world.api.find(NAMESPACES, "shop") and "receive on a" not in world.steps
    spec = world.volume()["spec"]
    assert (spec["capacity"], spec["accessModes"]) == ({"storage": "2Gi"}, ["ReadWriteOnce"])
    assert (spec["storageClassName"], spec["persistentVolumeReclaimPolicy"]) == ("local-path", "Delete")
    assert len(state.messages) == 2 + copies and "in the bin of node a (deleted at " in state.messages[0]
    assert state.messages[0].startswith("warning: shop/data also has data that may be newer") == copies


@on_jumping_clock
async def test_a_waiting_claim_gets_a_volume_with_the_settings_of_its_class(world):
    world.delete_claim()
    world.add_claim(node=None)
    world.add_pod(node=None, is_running=False)
    settings = {"provisioner": binding.NAME, "parameters": {"bin": "false"}, "mountOptions": ["noexec"]}
    world.api.store(STORAGE_CLASSES, {"metadata": {"name": "local-path"}, **settings})
    await world.restore()
    volume = world.volume()
    assert (world.data(), world.pods()) == (("a", FIRST), ["db"])
    assert (volume["spec"]["mountOptions"], annotations_of(volume)[binding.BIN]) == (["noexec"], "false")


@on_jumping_clock
async def test_a_claim_that_gets_a_volume_during_the_copy_keeps_that_name(world):
    await world.back_up()
    world.delete_claim()
    world.at("end of the fetch", lambda: world.add_claim(node="b", content="second", name="pvc-new"))
    await world.restore(source="backup")
    assert (world.data(), name_of(world.volume())) == (("a", FIRST), "pvc-new")
    assert world.bin("b") == [("replaced", SECOND)]


@on_jumping_clock
async def test_a_claim_that_is_being_deleted_after_the_copy_gets_nothing(world):
    await back_up_and_change(world)
    deletion = {"metadata": {"deletionTimestamp": "x"}}
    world.at("end of the fetch", lambda: world.api.change(PERSISTENT_VOLUME_CLAIMS, "data", deletion, "shop"))
    assert_untouched(world, await world.restore(), "claim shop/data is being deleted")


@on_jumping_clock
async def test_a_restore_under_a_new_name_leaves_its_source(world):
    await back_up_and_change(world)
    await world.restore(COPY)
    assert (world.data(COPY), world.data(), world.result(COPY)) == (("a", FIRST), ("a", SECOND), BackupResult())
    assert (await world.restore(COPY)).error == "claim shop/copy exists"
    world.delete_claim()
    await world.restore("shop/third")
    assert (world.data("shop/third"), world.bin("a")) == (("a", SECOND), [("deleted", SECOND)])
    await world.restore(node="b")
    assert (world.data(), world.bin("a"), world.held()) == (("b", SECOND), [("deleted", SECOND)], [])
    assert "end of the last pass" in world.steps


@pytest.mark.parametrize(("claim", "node"), [(CLAIM, "a"), (COPY, "a"), (CLAIM, "b")])
@on_jumping_clock
async def test_a_directory_without_a_claim_is_adopted_and_leaves_no_twin(world, claim, node):
    world.api.remove(PERSISTENT_VOLUME_CLAIMS, "data", "shop")
    world.api.change(PERSISTENT_VOLUMES, "pvc-data", {"status": {"phase": "Released"}})
    state = await world.restore(claim, source="pvc-data@a", node=node)
    assert state.messages[0].startswith(f"restoring {claim} from the directory pvc-data on node a (")
    assert (world.data(claim), world.bin("a")) == ((node, FIRST), [("discarded", FIRST)] if node == "b" else [])
    assert "pvc-data" not in world.directories("a") + world.hosts["a"].volumes.names()
    assert world.api.all(PERSISTENT_VOLUMES) == [world.volume(claim)]
    assert (world.restic_commands, world.held()) == ([], [])
    assert ("hold on a" in world.steps) == (node == "b")


@pytest.mark.parametrize(("node", "outcome"), [("a", "still runs with pvc-data"), ("b", "pvc-data stays on node a")])
@on_jumping_clock
async def test_a_directory_is_not_taken_from_a_pod(world, node, outcome):
    world.add_pod()
    world.forget_claim()
    world.api.remove(PODS, "db", "shop")
    state = await world.restore(node=node)
    assert outcome in state.error + "".join(state.messages)
    assert world.directories("a") == ["pvc-data"]


@on_jumping_clock
async def test_without_its_node_a_deleted_claim_goes_to_the_only_one_or_is_refused(world):
    await world.back_up()
    world.delete_claim()
    world.add_node("c")
    world.set_ready("a", False)
    assert (await world.restore(source="backup")).error == "node a, which had this volume, is not ready here"
    world.set_ready("b", False)
    state = await world.restore(source="backup")
    assert (world.data(), len(state.messages)) == (("c", FIRST), 2)


@pytest.mark.parametrize("is_created_again", [False, True])
@on_jumping_clock
async def test_an_older_backup_is_not_chosen_while_a_bin_cannot_be_read(world, is_created_again):
    await back_up_and_change(world)
    world.delete_claim()
    world.set_ready("a", False)
    if is_created_again:
        world.add_claim(node="b", content="", name="pvc-again")
    state = await world.restore(node="b")
    assert state.error.startswith("a bin may have newer data: node a was not asked")
    await world.restore(node="b", source=state.hint.rpartition("--from ")[2])
    assert world.data() == ("b", FIRST)


@on_jumping_clock
async def test_present_data_is_not_replaced_from_the_bin_while_the_backups_cannot_be_read(world):
    await back_up_and_change(world)
    world.delete_claim()
    world.add_claim(content="newer", name="pvc-again")
    world.restic_errors["snapshots"] = "bad index"
    state = await world.restore()
    assert state.hint.endswith("--from bin") and world.data() == ("a", {"file": "newer"})
    await world.restore(source="bin")
    assert world.data() == ("a", SECOND)


@on_jumping_clock
async def test_a_running_pod_is_not_restored_onto_a_node_without_room_for_it(world):
    await world.back_up()
    world.add_pod(overhead={"memory": "2Gi"})
    world.api.change(NODES, "b", {"status": {"allocatable": {"pods": "9", "memory": "1Gi"}}})
    assert "node b lacks memory" in (await world.restore(node="b", stop_pods=True)).error
    world.set_ready("a", False)
    assert (await world.restore(node="b", stop_pods=True)).phase == "done"


@on_jumping_clock
async def test_the_bin_serves_while_the_backups_cannot_be_read(world):
    await back_up_and_change(world)
    world.restic_errors["snapshots"] = "bad index"
    world.add_claim("shop/other")
    world.delete_claim("shop/other")
    assert "is damaged: bad index" in (await world.restore()).error
    world.delete_claim()
    assert "is damaged: bad index" in (await world.restore(source="backup")).error
    assert (await world.restore()).messages[0].startswith("warning: the backups cannot be read: ")
    assert world.data() == ("a", SECOND)


@on_jumping_clock
async def test_an_inconsistent_backup_gets_a_warning(world):
    world.outcome["consistency"] = "live"
    await world.back_up()
    assert "so a database may not open" in (await world.restore()).messages[1]


@pytest.mark.parametrize(
    ("cause", "hint", "is_recorded"),
    [
        ("lost data", "Try another backup", True),
        ("bad data", "Try another backup", True),
        ("bad disk", "check that node's disk", False),
        ("known", "free some space", False),
    ],
)
@on_jumping_clock
async def test_a_failed_fetch_blames_the_repository_only_if_it_is_damaged(world, cause, hint, is_recorded):
    await back_up_and_change(world)
    if cause == "lost data":
        shutil.rmtree(world.root / "backups" / CLAIM / "data")
    else:
        world.fail("end of the fetch", Refusal("restic failed", hint if cause == "known" else ""))
        world.restic_errors["check"] = "bad pack" if cause == "bad data" else ""
    state = await world.restore()
    assert_untouched(world, state, "is damaged" if is_recorded else "restic failed")
    assert hint in state.hint and ("is damaged" in world.result().error) == is_recorded
    assert ("check all" in world.restic_commands) == cause.startswith("bad")


@on_jumping_clock
async def test_a_target_that_vanishes_before_the_fetch_changes_nothing(world):
    await back_up_and_change(world)

    def switch_target():
        world.kill_runner()
        world.config = replace(world.config, volume_backup_dir=str(world.root / "empty"))

    world.at("fetch on a", switch_target)
    assert_untouched(world, await world.restore(), "empty has no backups")


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("", "no data in the bin and no backup"),
        ("bin", "no data in the bin"),
        ("backup", "no data in the backups"),
        ("abc", "no backup, bin entry or directory abc"),
    ],
)
@on_jumping_clock
async def test_without_data_the_restore_says_where_it_has_looked(world, source, error):
    world.hosts["a"].volumes.begin_copy("0000abcd", CLAIM)
    state = await world.restore(source=source)
    assert state.error == f"shop/data has {error}" and "--backups" in state.hint
    assert set(world.steps) == {"patch configmaps"}
    world.set_ready("b", False)
    world.config = replace(world.config, volume_backup_dir=None)
    state = await world.restore(source=source)
    silent = f"shop/data has {error} (node b was not asked, because it is not ready)"
    assert state.error == ("backups of volumes are off" if source == "backup" else silent)
    assert "set volume-backup-dir" in state.hint


@on_jumping_clock
async def test_what_a_move_has_left_is_taken_only_by_its_id(world):
    await world.run("move", node="b")
    (entry,) = world.hosts["a"].volumes.bin.entries()
    assert (await world.restore()).error.startswith(f"shop/data has only {entry.id} in the bin of node a (moved at")
    assert (await world.restore(source="backup")).error == "shop/data has no data in the backups"
    state = await world.restore(COPY, COPY, entry.id)
    assert state.error == f"{entry.id} is the data of claim shop/data, not of shop/copy"


@on_jumping_clock
async def test_a_directory_on_two_nodes_needs_the_name_of_one(world):
    world.forget_claim()
    world.add_claim(node="b", content="second")
    world.forget_claim()
    assert (await world.restore(source="pvc-data")).error == "pvc-data is on several nodes"
    await world.restore(source="pvc-data@b")
    assert (world.data(), world.directories("a")) == (("b", SECOND), ["pvc-data"])


@pytest.mark.parametrize(
    ("resource", "name", "patch", "error"),
    [
        (NAMESPACES, ("shop",), {"metadata": {"deletionTimestamp": "x"}}, "namespace shop is being deleted"),
        (PERSISTENT_VOLUME_CLAIMS, ("data", "shop"), {"metadata": {"deletionTimestamp": "x"}}, "is being deleted"),
        (PERSISTENT_VOLUME_CLAIMS, ("data", "shop"), {"spec": {"volumeMode": "Block"}}, "is not for a volume of"),
        (STORAGE_CLASSES, ("local-path",), {"provisioner": "nfs"}, "is not for a volume of the class local-path"),
    ],
)
@on_jumping_clock
async def test_a_claim_that_cannot_get_a_directory_is_refused_at_once(world, resource, name, patch, error):
    world.delete_claim()
    world.add_claim(node=None)
    world.api.store(STORAGE_CLASSES, {"metadata": {"name": "local-path"}, "provisioner": binding.NAME})
    world.api.change(resource, name[0], patch, *name[1:])
    assert error in (await world.restore()).error
    assert set(world.steps) == {"patch configmaps"}


@on_jumping_clock
async def test_the_source_in_the_bin_is_held_while_it_is_copied(world):
    entry = world.delete_claim()
    purged = []

    def purge_later():
        asyncio.get_running_loop().call_later(70, lambda: purged.append(world.hosts["a"].volumes.purge(entry)))

    world.at("receive on b", purge_later, seconds=71)
    await world.restore(node="b")
    assert (purged, world.data()) == ([False], ("b", FIRST))


@pytest.mark.parametrize("source", ["", "backup", "abc"])
@on_jumping_clock
async def test_the_backups_of_a_lost_master_are_not_denied(world, source):
    await masters.register(world.api, replace(world.config, node_name="lost", volume_backup_dir="/mnt/b"))
    world.config = replace(world.config, volume_backup_dir=None)
    for state in (await world.restore(source=source), await world.back_up()):
        assert state.error == "the backups are in /mnt/b, and the master lost, which uses them, does not work"
        assert "on another master" in state.hint
