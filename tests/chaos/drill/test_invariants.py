"""Goal: each invariant of the drill can fail, and passes when it should. Method: made-up observations."""

import pytest

from tests.chaos.drill.invariants import (
    Backup,
    Group,
    Groups,
    Violation,
    Writes,
    check_backup_kept,
    check_health,
    check_in_bin,
    check_not_mixed,
    check_one_group,
    check_restored,
    check_volume,
)

FIRST, RECOVERED, RESTORED = Group(100, 0, "b"), Group(200, 1, "b"), Group(300, 0, "a")
VOTERS = dict.fromkeys(("m1", "m2", "m3"), ("m1", "m2", "m3"))


@pytest.mark.parametrize("found", [None, {}, {"rows": "preci"}, {"other": "precious"}])
def test_a_volume_that_is_gone_empty_or_changed_fails(found: dict[str, str] | None) -> None:
    check_volume("m1", {"rows": "precious"}, {"rows": "precious", "unacknowledged": ""})
    with pytest.raises(Violation, match=r"^volumes: .*m1"):
        check_volume("m1", {"rows": "precious"}, found)


@pytest.mark.parametrize("found", [None, {}, {"early": "1"}, {"early": "1", "last": ""}])
def test_a_restore_that_lacks_a_file_from_before_fails(found: dict[str, str] | None) -> None:
    due = {"early": "1", "last": "2"}
    check_restored("shop/data", due, due | {"during the backup": "3"})
    with pytest.raises(Violation, match=r"^restores: . files of shop/data did not come back"):
        check_restored("shop/data", due, found)


def test_a_restore_with_the_data_of_a_copy_fails() -> None:
    check_not_mixed("shop/data", {"by the copy"}, {"early"})
    with pytest.raises(Violation, match=r"^restores: .* such as by the copy"):
        check_not_mixed("shop/data", {"by the copy"}, {"early", "by the copy"})


@pytest.mark.parametrize("stored", [[], ["ffff0000"]])
def test_a_backup_that_was_pushed_out_fails(stored: list[str]) -> None:
    check_backup_kept("shop/data", Backup("abcd", {}), ["ffff0000", "abcd0000"])
    with pytest.raises(Violation, match="restores: the newest backup of shop/data, abcd, is gone"):
        check_backup_kept("shop/data", Backup("abcd", {}), stored)


@pytest.mark.parametrize("entries", [[], [{"a": "1"}, {"b": "2"}]])
def test_a_replaced_volume_that_is_not_whole_in_the_bin_fails(entries: list[dict[str, str]]) -> None:
    replaced = {"a": "1", "b": "2"}
    check_in_bin("n1", replaced, [*entries, replaced])
    with pytest.raises(Violation, match="restores: the bin of n1 lacks"):
        check_in_bin("n1", replaced, entries)


@pytest.mark.parametrize("found", [{"a": "1"}, {"a": "1", "b": "other"}])
def test_a_write_that_is_gone_or_changed_fails(found: dict[str, str]) -> None:
    writes = Writes({"a": "1", "b": "2"})
    writes.check("m1", {"a": "1", "b": "2", "unacknowledged": "3"})
    with pytest.raises(Violation, match="writes: m1 lacks 1 acknowledged writes, such as b"):
        writes.check("m1", found)


def test_a_restore_may_lose_only_later_writes() -> None:
    writes = Writes({"saved": "1", "later": "2"})
    writes.excuse("snapshot restore", "changes since noon are lost", {"saved"})
    writes.check("m1", {"saved": "1"})
    with pytest.raises(Violation, match="such as saved"):
        writes.check("m1", {})


def test_a_recovery_that_had_nothing_to_do_may_lose_nothing() -> None:
    writes = Writes({"a": "1"})
    writes.excuse("recover", "m1 is the only master, and it works: there is nothing to recover", ())
    assert writes.required == {"a": "1"}


def test_a_recovery_that_does_not_say_what_is_lost_fails() -> None:
    with pytest.raises(Violation, match="did not say what is lost"):
        Writes().excuse("recover", "m1 is now the only master", ())


@pytest.mark.parametrize("later", [RECOVERED, RESTORED])
def test_a_host_that_goes_back_fails_even_if_it_lost_its_record(later: Group) -> None:
    groups = Groups()
    for recorded in (FIRST, later, None):
        groups.check("n1", recorded)
    groups.check("n2", FIRST)
    with pytest.raises(Violation, match="groups: n1 went from"):
        groups.check("n1", FIRST)


def test_a_host_in_a_second_cluster_fails() -> None:
    with pytest.raises(Violation, match="which is not later"):
        Groups({"m1": FIRST}).check("m1", FIRST._replace(id="c"))


def test_an_old_master_that_serves_beside_the_new_group_fails() -> None:
    check_one_group({"m1": RECOVERED, "m2": RECOVERED})
    with pytest.raises(Violation, match="serve different groups"):
        check_one_group({"m1": RECOVERED, "m2": FIRST})


def test_a_missing_voter_or_record_is_not_healthy() -> None:
    check_health(VOTERS, {"m1": FIRST, "n1": FIRST})
    with pytest.raises(Violation, match="health: the voters"):
        check_health(VOTERS | {"m2": ("m1", "m2")}, {})
    for other in (None, RECOVERED):
        with pytest.raises(Violation, match="health: the hosts"):
            check_health(VOTERS, {"m1": FIRST, "n1": other})
