"""Goal: a host never takes an earlier group for its own, whichever of its files is lost or rolled back, and forgets
removed masters. Method: data directories without a server."""

import threading
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.cluster import store_guard
from knarr.cluster.api import group_record, masters
from knarr.cluster.api.group_record import Group, GroupRecord, new_successor_group
from knarr.cluster.config import Config
from knarr.cluster.roles.group_watch import GroupWatch

FIRST, SECOND = Group("01"), Group("02", 1, 1_000)


@pytest.fixture
def master(tmp_path: Path) -> Config:
    config = Config(str(tmp_path), "m1", "127.0.0.1")
    config.paths.store.mkdir()
    for name in ("log-00000001.seg", "spare.seg"):
        (config.paths.store / name).touch()
    return config


def test_a_successor_is_later_whatever_the_clock_says() -> None:
    from_the_future = Group("03", 4, 2**40)
    made = new_successor_group("04", FIRST, from_the_future, None)
    assert made.recoveries == 5 and made.succeeds(from_the_future) and not made.admits(from_the_future)


def test_a_master_of_an_earlier_release_is_used_only_until_the_first_recovery() -> None:
    assert FIRST.admits(None) and not SECOND.admits(None) and not FIRST.admits(Group("other"))


@pytest.mark.parametrize("record", [None, GroupRecord(FIRST, member=2, applied=900)])
def test_a_lost_or_earlier_record_is_made_again_from_the_label(master: Config, record: GroupRecord | None) -> None:
    group_record.write_label(master.paths.store, SECOND)
    if record is not None:
        group_record.write(master, record)
    assert group_record.read(master) == GroupRecord(SECOND) and store_guard.local_file_problem(master) is None
    (master.paths.store / "log-00000001.seg").unlink()
    assert "has lost its data" in store_guard.local_file_problem(master).message


def test_progress_counts_only_if_it_is_intact_and_of_this_member(master: Config) -> None:
    record = GroupRecord(SECOND, member=1, applied=7)
    group_record.write(master, record)
    for progress, required in (
        (replace(record, applied=1000), 1000),
        (replace(record, applied=9), 9),
        (replace(record, applied=6), 7),
        (replace(record, applied=9, member=2), 7),
        (replace(record, applied=9, group=FIRST), 7),
    ):
        group_record.write_progress(master, progress)
        assert store_guard.required_checkpoint(master) == (2, 1, required)
    group_record.write_progress(master, replace(record, applied=9))
    line = master.paths.progress.read_bytes()
    for damaged in (b"", bytes(len(line)), line[:22], b"1" + line[1:]):
        master.paths.progress.write_bytes(damaged)
        assert store_guard.required_checkpoint(master) == (2, 1, 7)


def test_a_running_master_notes_its_progress_and_replaces_the_record_when_it_stops(master: Config) -> None:
    master.save()
    standing = {"member": 1, "applied": 7, "serves": True, "removed": False, "alone": True}
    store = Mock(members=lambda: (FIRST.id, []), standing=lambda: dict(standing))
    watch = GroupWatch(master, store, Mock(), threading.Event())
    standing["applied"] = 9
    watch._check_store()
    assert group_record.read_file(master.paths.group).applied == 7
    assert store_guard.required_checkpoint(master) == (1, 1, 9)
    watch.finish()
    assert group_record.read_file(master.paths.group).applied == 9 and not master.paths.progress.exists()


def test_a_store_of_an_earlier_group_does_not_change_the_record(master: Config) -> None:
    group_record.write_label(master.paths.store, FIRST)
    group_record.write(master, GroupRecord(SECOND, member=1, applied=7))
    assert store_guard.required_checkpoint(master) == (2, 1, 7)


def test_a_directory_of_an_earlier_release_is_not_started_without_its_log(master: Config) -> None:
    masters.save_addresses(master, ["127.0.0.1:6443"])
    assert store_guard.local_file_problem(master) is None
    (master.paths.store / "log-00000001.seg").unlink()
    assert "snapshot restore" in store_guard.local_file_problem(master).hint


@pytest.mark.parametrize(
    ("earlier", "later", "is_whole"),
    [
        (((1,), None), ((1, 2), None), True),
        (((1, 2), None), ((2,), 90), True),
        (((2, 3), 90), ((5,), 200), True),
        (((1, 2), None), ((2,), None), False),
        (((1, 2), 90), ((1,), 90), False),
        (((1, 2, 3), 90), ((1, 3), 90), False),
        (((1,), 90), ((), 90), False),
        (((1,), 90), ((1,), None), False),
        (((1,), 90), ((1,), 50), False),
    ],
)
def test_deleted_files_are_told_from_a_compaction(earlier: tuple, later: tuple, is_whole: bool) -> None:
    assert store_guard.StoreFiles(*later).can_follow(store_guard.StoreFiles(*earlier)) == is_whole


def test_only_a_complete_list_makes_a_host_forget_masters(master: Config) -> None:
    one, two, three = (f"10.0.0.{number}:6443" for number in (1, 2, 3))
    masters.save_addresses(master, [one, two, three], is_complete=True)
    assert masters.save_addresses(master, [two]) == [two, one, three]
    assert masters.save_addresses(master, [one, two], is_complete=True) == [one, two]


def test_a_master_is_not_remembered_with_the_leaders_port() -> None:
    assert masters.with_member_ports(["a:2", "b:2", "c:2"], ["a:2", "a:4", "b:6"]) == ["a:2", "b:6", "c:2"]
