"""Goal: a backup is stored only when it is whole, pushes out older ones only after a check, and reports each failure.
Method: runs the real task with a real target directory; see world.py."""

import asyncio
import shutil
from dataclasses import replace

import pytest
from knarr.client.resources import NODES
from knarr.cluster.refusal import Refusal
from knarr.kits import restic
from knarr.volumes.master.agents import NodeUnreachable
from knarr.volumes.master.rest_server import RepositoryDamaged, RestServer
from knarr.volumes.master.storage import TargetFull
from knarr.volumes.master.target import open_target

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.unit.volumes.master.world import CLAIM

LOGS = "shop/logs"


@pytest.fixture(autouse=True)
def bound_claim(world):
    world.add_claim()
    world.config = replace(world.config, volume_backup_retention=2)


async def back_up(world, content):
    await asyncio.sleep(12 * 3600 * len(world.snapshots()))  # The first backup of each half day stays longer.
    world.write(content)
    world.restic_commands.clear()
    return await world.back_up()


def contents(world):
    return [each["files"]["file"] for each in world.snapshots()]


@on_jumping_clock
async def test_old_backups_go_only_after_the_check_of_a_new_one(world):
    state = await back_up(world, "1")
    (snapshot,) = world.snapshots()
    result = world.result()
    assert (result.id, result.time, result.error) == (snapshot["id"][:8], "2027-01-15T08:01:00Z", "")
    place = world.root / "backups" / CLAIM
    assert state.messages == [
        f"{CLAIM}: backup {result.id} made in {place} (unchanged: nothing changed while it was read)"
    ]
    assert {"cluster=0123456789", "size=2Gi", "access_modes=ReadWriteOnce", "policy=Delete"} <= set(snapshot["tags"])
    assert (world.restic_commands, world.events) == (["init"], [("Normal", "BackupMade")])
    assert list((place / "locks").iterdir()) == []
    await back_up(world, "2")
    assert world.restic_commands == ["check"]
    (place / "locks" / "stale").touch()
    await back_up(world, "3")
    assert (world.restic_commands, contents(world)) == (["unlock", "check", "snapshots", "forget"], ["2", "3"])


@on_jumping_clock
async def test_a_damaged_repository_loses_nothing_and_is_read_in_full_next_time(world):
    await back_up(world, "1")
    await back_up(world, "2")
    good = world.result()
    world.restic_errors["check"] = "bad pack"
    state = await back_up(world, "3")
    assert state.error.endswith("shop/data is damaged: bad pack") and state.messages == []
    assert (contents(world), world.result().id, world.events[-1]) == (
        ["1", "2", "3"],
        good.id,
        ("Warning", "BackupFailed"),
    )
    assert "is damaged" in world.result().error and world.result().reason == "RepositoryDamaged"
    world.restic_errors.clear()
    await back_up(world, "4")
    assert (world.restic_commands[0], contents(world), world.result().error) == ("check all", ["3", "4"], "")


@pytest.mark.parametrize(("why", "phase"), [("repository is already locked", "done"), ("read-only", "failed")])
@on_jumping_clock
async def test_a_backup_counts_although_old_ones_cannot_be_deleted(world, why, phase):
    world.config = replace(world.config, volume_backup_retention=1)
    world.restic_errors["forget"] = why
    await back_up(world, "1")
    state = await back_up(world, "2")
    assert (state.phase, world.result().id) == (phase, world.snapshots()[1]["id"][:8])
    assert "old backups were not deleted: read-only" in state.error or "deleted next time" in state.messages[1]


@on_jumping_clock
async def test_an_inconsistent_backup_is_kept_and_reported(world):
    world.outcome |= {"consistency": "live", "problem": "its pods cannot be frozen"}
    state = await world.back_up()
    assert (
        state.error
        == f"{CLAIM}: the backup {world.result().id} may not be consistent, because its pods cannot be frozen"
    )
    assert contents(world) == ["first"]


@pytest.mark.parametrize(
    ("error", "commands"),
    [
        (Refusal("the hook failed", "correct it"), []),
        (Refusal("restic failed"), ["check"]),
        (TargetFull("full", "free"), ["prune"]),
    ],
)
@on_jumping_clock
async def test_a_failed_job_leaves_no_snapshot_and_no_lock(world, error, commands):
    await back_up(world, "1")
    world.fail("end of the backup", error)
    state = await back_up(world, "2")
    assert (state.error, world.restic_commands, contents(world)) == (f"{CLAIM}: {error}", commands, ["1"])
    assert list((world.root / "backups" / CLAIM / "locks").iterdir()) == []
    assert (world.result().error, world.result().id) == (str(error), world.snapshots()[0]["id"][:8])


@on_jumping_clock
async def test_damage_that_the_node_meets_names_the_repository(world, monkeypatch):
    async def serve(*_):
        raise RepositoryDamaged("its file x is missing")

    monkeypatch.setattr(RestServer, "serve", serve)
    assert (await world.back_up()).error.endswith("backups/shop/data is damaged: its file x is missing")


@on_jumping_clock
async def test_claims_of_one_pod_share_a_job_and_a_failure_stops_no_other_claim(world):
    world.add_claim(LOGS)
    world.add_claim("shop/down", "b")
    world.add_pod(claims=[CLAIM, "shop/gone", LOGS], is_running=False)
    world.set_ready("b", False)
    state = await world.back_up("shop/down", "shop/gone", CLAIM, LOGS, "shop/none")
    assert [line.partition(":")[0] for line in state.error.split("\n")] == ["shop/down", "shop/gone", "shop/none"]
    assert [step for step in world.steps if " on " in step] == ["backup on a"]
    assert (len(world.snapshots()), len(world.snapshots(LOGS))) == (1, 1)
    assert "node b, which has the volume of shop/down, is not ready" in world.result("shop/down").error
    world.api.remove(NODES, "b")
    assert "has left the cluster" in (await world.back_up("shop/down")).error


@on_jumping_clock
async def test_the_next_runner_repeats_only_the_unfinished_claims(world):
    world.add_claim(LOGS, "b")
    world.at("backup on b", world.kill_runner)
    state = await world.back_up("shop/none", CLAIM, LOGS)
    assert (world.steps.count("backup on a"), len(world.snapshots(LOGS))) == (1, 1)
    assert state.error == "shop/none: there is no claim shop/none"


@on_jumping_clock
async def test_a_silent_node_is_waited_for_and_then_recorded(world):
    world.fail("backup on a", NodeUnreachable("rebooting"))
    assert (await world.back_up()).phase == "done"
    world.hosts["a"].error = True
    assert (await world.back_up()).error == f"{CLAIM}: node a is down"
    assert world.result().error == "node a is down" and 720 < elapsed() < 760


@on_jumping_clock
async def test_a_missing_restic_and_backups_that_are_off_are_reported(world, monkeypatch):
    async def missing(_host):
        raise restic.ResticError("restic is not installed", "install it")

    monkeypatch.setattr(restic, "require_version", missing)
    assert ((await world.back_up()).hint, world.result().error) == ("install it", "restic is not installed")
    world.config = replace(world.config, volume_backup_dir=None)
    state = await world.back_up()
    assert state.error == "backups of volumes are off" and "restart that master" in state.hint


@on_jumping_clock
async def test_a_repository_is_created_again_only_if_nothing_of_it_is_left(world):
    await world.back_up()
    (world.root / "backups" / CLAIM / "config").unlink()
    assert (await world.back_up()).error.endswith("is damaged: its file config is missing")
    assert "backup on a" not in world.steps
    shutil.rmtree(world.root / "backups" / CLAIM)
    assert (await world.back_up()).messages[0].startswith("warning: the earlier backups of shop/data are gone from")
    world.config = replace(world.config, volume_backup_dir=str(world.root / "new"))
    assert len((await world.back_up()).messages) == 1


@pytest.mark.parametrize("has_data", [False, True])
@on_jumping_clock
async def test_the_key_of_a_killed_creation_is_removed_unless_data_needs_it(world, has_data):
    storage = open_target(world.config, True).storage
    for key in ("keys/old", "data/aa/pack")[: 1 + has_data]:
        storage.write(f"{CLAIM}/{key}", b"x")
    await world.back_up()
    assert (world.root / "backups" / CLAIM / "keys" / "old").exists() == has_data


@on_jumping_clock
async def test_no_repository_is_created_with_another_password_than_its_neighbours(world):
    world.add_claim(LOGS)
    await world.back_up()
    world.restic_errors["snapshots"] = Refusal("the password is wrong")
    assert (await world.back_up(LOGS)).error == f"{LOGS}: the password is wrong"
    assert not (world.root / "backups" / LOGS).exists()


@on_jumping_clock
async def test_a_restored_copy_does_not_write_to_the_place_in_the_originals_file(world):
    settings = {"file_fields": ("volume_backup_dir",), "volume_backup_schedule_cron": "none"}
    world.config = replace(world.config, cluster_id="copy-0123456789", **settings)
    assert "is a restored copy" in (await world.back_up()).error and not (world.root / "backups").exists()


@on_jumping_clock
async def test_an_unmounted_disk_gets_no_backups(world):
    await world.back_up()
    (world.root / "backups").rename(world.root / "disk")
    (world.root / "backups").mkdir()
    assert "is not mounted, or was replaced" in (await world.back_up()).error
    assert list((world.root / "backups").iterdir()) == []
    (world.root / "backups" / "knarr.id").touch()
    assert (await world.back_up()).phase == "done"


def test_a_target_is_created_only_for_a_backup_and_keeps_no_password_that_is_elsewhere(world):
    assert open_target(world.config, False) is None and not (world.root / "backups").exists()
    with pytest.raises(Refusal, match="missing does not exist"):
        open_target(replace(world.config, volume_backup_dir=str(world.root / "missing" / "backups")), True)
    (password := world.root / "password").write_text("a long secret of the administrator\n")
    password.chmod(0o600)
    config = replace(world.config, volume_backup_password_file=str(password))
    target = open_target(config, True)
    assert (target.password, target.password_source) == ("a long secret of the administrator", str(password))
    assert [path.name for path in (world.root / "backups").iterdir()] == ["knarr.id"]
    assert open_target(config, True).id == target.id
    (world.root / "backups" / "lost+found" / "x").mkdir(parents=True)
    (world.root / "backups" / "knarr.id").write_text("")
    (world.root / "backups" / CLAIM).mkdir(parents=True)
    unnamed = open_target(config, False)
    assert (unnamed.id, unnamed.claims()) == ("", [CLAIM])
    assert config.paths.volume_backup_target.read_text() == f"{target.id} {world.root / 'backups'}"
