"""Goal: what a reset keeps in volumes-dir is never passed over in silence.
Method: deletes a node's data directory, and runs the real task; see world.py."""

import shutil

import pytest
from knarr.volumes.commands import actions
from knarr.volumes.disk.local_volumes import LocalVolumes

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.master.world import CLAIM


@pytest.fixture
def disk(world):
    directory = world.root / "disk"
    directory.mkdir()
    world.hosts["a"].volumes.directory = directory
    world.add_claim()
    return directory


def reset(world):
    volumes = world.hosts["a"].volumes
    shutil.rmtree(volumes.records)
    volumes.scan()


@pytest.mark.parametrize("loss", ["forget_claim", "delete_claim"])
@on_jumping_clock
async def test_kept_data_is_listed_and_wins_over_its_older_backup(world, disk, loss):
    await world.back_up()
    world.write("second")
    getattr(world, loss)()
    reset(world)
    listed = await actions.list_volumes(world.api, CLAIM, "")
    assert len([*listed["unclaimed"], *listed["bin"]]) == 1
    await world.restore()
    assert world.data() == ("a", {"file": "second"})
    assert len(list((disk / ".records").iterdir())) == 1


@on_jumping_clock
async def test_a_kept_directory_of_an_unknown_claim_is_named(world, disk):
    await world.back_up()
    world.forget_claim()
    shutil.rmtree(disk / ".records")
    reset(world)
    state = await world.restore()
    assert "unknown claim may be newer" in state.messages[0] and "pvc-data" in state.messages[0]


def test_the_volumes_of_another_data_directory_are_left_alone(world, disk):
    other = LocalVolumes(world.root / "other", disk)
    other.scan()
    assert (other.names(), other.unrecorded()) == ([], [])
