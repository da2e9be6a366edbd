"""Goal: each rule of the sequences can fail, and accepts what is right. Method: states that are written by hand."""

from dataclasses import replace

import pytest

from tests.chaos.accidents import judge
from tests.chaos.accidents.judge import Entry, Item, State, Volume
from tests.chaos.accidents.runner import totals
from tests.chaos.accidents.sequence import Result

LEDGER = ("1 old", "2 old", "3 old")
NAMESPACE = {judge.NAMESPACE: Item("n", {})}
RUNNING = State(NAMESPACE | {"Secret/login": Item("s", {"password": "a"})}, {"data": Volume(LEDGER[:2], "n1")}, "old")
GONE = State(NAMESPACE)


def having(*records: str, node: str = "n1", is_doomed: bool = False) -> State:
    return replace(RUNNING, volumes={"data": Volume(records, node, is_doomed)}, writer=judge.writer_of(records[-1]))


def with_secret(state: State, life: str = "s", **fields: str) -> State:
    return replace(state, objects=NAMESPACE | {"Secret/login": Item(life, fields)})


def undo(entry: Entry, start: State, end: State, *, is_announced: bool = False) -> str:
    return "; ".join(judge.check_undo(entry, start, end, LEDGER, is_announced=is_announced))


BACK = having(*LEDGER, "4 new")


def test_a_record_is_lost_if_no_copy_has_it_and_nobody_accepted_that() -> None:
    assert judge.lost_records(LEDGER, [LEDGER[:1], ("1 new",)], {"2 old"}) == ["3 old"]
    assert not judge.lost_records(LEDGER, [LEDGER[:1], LEDGER], ())


@pytest.mark.parametrize(
    ("end", "violation"),
    [
        (BACK, ""),
        (having("1 new"), "data should have 1-3 by old again, and has 1-1 by new on n1"),
        (having(*LEDGER[:2], "3 new"), "data should have 1-3 by old again, and has 1-2 by old, 3-3 by new on n1"),
        (having(*LEDGER, is_doomed=True), "data should have 1-3 by old again, and has 1-3 by old on n1, being deleted"),
        (with_secret(BACK, password="b"), "Secret/login should be {'password': 'a'}, and is {'password': 'b'}"),
        (replace(BACK, objects=NAMESPACE), "Secret/login should be {'password': 'a'}, and is absent"),
        (replace(BACK, writer="", is_blocked=True), "the pod cannot start"),
    ],
)
def test_the_undo_of_a_deletion_must_bring_back_objects_and_every_record(end: State, violation: str) -> None:
    assert undo(Entry("", "", RUNNING, GONE), GONE, end) == violation


def test_another_deletions_objects_do_not_count_as_back() -> None:
    other = with_secret(having("1 other"), password="b")
    found = undo(Entry("", "", RUNNING, GONE), other, other)
    assert "Secret/login should be" in found and "data should have" in found


def test_a_repeated_undo_may_leave_later_changes() -> None:
    later = with_secret(BACK, password="b")
    assert not undo(Entry("", "", RUNNING, GONE, is_undone=True), later, later)


def test_the_undo_of_an_edit_changes_only_its_own_fields() -> None:
    entry = Entry("", "", with_secret(GONE, x="1", y="1"), with_secret(GONE, x="2", y="1"))
    start = with_secret(GONE, x="2", y="3")
    assert not undo(entry, start, with_secret(GONE, x="1", y="3"))
    assert undo(entry, start, start)
    assert undo(entry, start, entry.before)


def test_the_undo_of_a_creation_deletes_only_that_object_and_announces_deleted_data() -> None:
    entry = Entry("", "", GONE, RUNNING)
    other = with_secret(GONE, "other", password="a")
    assert not undo(entry, RUNNING, GONE, is_announced=True)
    assert not undo(entry, other, other)
    assert "without a word" in undo(entry, RUNNING, GONE)
    assert "should be absent" in undo(entry, RUNNING, RUNNING)
    assert "and is absent" in undo(entry, other, GONE)


def test_no_undo_may_lock_a_release_or_start_a_pod_on_an_empty_volume() -> None:
    entry = Entry("", "", RUNNING, GONE)
    locked = State({judge.RELEASE: Item("", {"status": "pending-upgrade"})})
    assert not list(judge.check_any_undo(entry, GONE, BACK))
    assert "locked" in next(judge.check_any_undo(entry, GONE, locked))
    assert "empty" in next(judge.check_any_undo(entry, GONE, having("1 new")))


@pytest.mark.parametrize(
    "end",
    [
        GONE,
        having("1 new"),
        having(*LEDGER, node="n2"),
        with_secret(RUNNING, password="b"),
        replace(RUNNING, writer=""),
    ],
)
def test_a_refusal_may_change_nothing_but_the_writer_goes_on(end: State) -> None:
    assert not list(judge.check_refusal(RUNNING, having(*LEDGER)))
    assert list(judge.check_refusal(RUNNING, end))


def test_a_restore_must_set_every_claim_to_exactly_its_source() -> None:
    source, restored = {"data": LEDGER[:1]}, having("1 old", "2 new")
    assert not list(judge.check_restore(RUNNING, restored, source))
    assert list(judge.check_restore(RUNNING, RUNNING, source))
    assert list(judge.check_restore(RUNNING, having("1 new"), source))
    assert list(judge.check_restore(RUNNING, restored, source | {"wal": LEDGER[:1]}))


def test_a_move_must_take_the_last_records_to_the_other_node() -> None:
    assert not list(judge.check_move(RUNNING, having(*LEDGER, "4 new", node="n2"), ["data"], "n2", LEDGER))
    assert list(judge.check_move(RUNNING, BACK, ["data"], "n2", LEDGER))
    assert list(judge.check_move(RUNNING, having(*LEDGER[:2], "3 new", node="n2"), ["data"], "n2", LEDGER))


def test_backups_must_have_the_earlier_records_and_be_of_one_moment() -> None:
    start = replace(RUNNING, volumes={"data": Volume(LEDGER[:1]), "wal": Volume(LEDGER[:1])})
    assert not list(judge.check_backup(start, {"data": LEDGER, "wal": LEDGER[:2]}))
    assert list(judge.check_backup(start, {"data": LEDGER, "wal": LEDGER[:1]}))
    assert list(judge.check_backup(start, {"data": (), "wal": ()}))


def test_a_run_fails_with_one_violation_or_too_many_false_alarms() -> None:
    def results(successes: int) -> list[Result]:
        return [Result(seed, single_undos=[("scale", int(seed >= successes))]) for seed in range(10)]

    assert totals(results(9))[1]
    assert not totals([*results(10), Result(10, failure="lost")])[1]
    lines, is_met = totals(results(8))
    assert not is_met and lines[-1] == "  scale: 2 of 10 did not, in the seeds 8 9"
