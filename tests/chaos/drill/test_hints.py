"""Goal: the drill's owner reads a hint as a person would. Method: hints in the style of knarr's own."""

import pytest

from tests.chaos.drill.hints import advice, complaint, from_help, largest_source, restore_flags


@pytest.mark.parametrize(
    ("hint", "steps"),
    [
        ("start it with `knarr up`", ["up"]),
        ("see the logs, or run `knarr status` on m2", []),
        ("free some space there; then start it with `knarr up`", ["free space", "up"]),
        ("set the clock if it is wrong; otherwise run `knarr certs renew`", ["set the clock", "certs renew"]),
        ("run `knarr join`, as `knarr token create --master --print-join-command` prints it", ["join --master"]),
        ("run `knarr member move NAME=ADDRESS ...` on every host", ["member move NAME=ADDRESS ..."]),
    ],
)
def test_steps_are_found_in_order(hint: str, steps: list[str]) -> None:
    assert [" ".join(step.words) for step in advice(hint)] == steps


def test_a_condition_belongs_to_its_own_clause() -> None:
    start, recover = advice("run `knarr up` there. Only if they are lost for good: `knarr recover --force-new-cluster`")
    assert not start.only_if_lost and recover.only_if_lost


@pytest.mark.parametrize("command", ["reset --yes", "leave", "down --purge"])
def test_a_deletion_is_recognized(command: str) -> None:
    assert [step.deletes_volumes for step in advice(f"run `knarr down`, then `knarr {command}`")] == [False, True]


def test_message_and_hint_follow_the_progress() -> None:
    assert complaint("servers ended\nerror: it broke\nhint: mend it\n") == ("it broke", "mend it")


def test_a_help_text_gives_the_command() -> None:
    step = from_help("Usage: knarr member move [OPTIONS] NAME=ADDRESS...\n\n  Run it on\n  every host.\n\nOptions:\n")
    assert step == (("member", "move", "NAME=ADDRESS"), "Run it on every host.")


def test_the_flags_of_a_restore_leave_out_its_alternative() -> None:
    assert restore_flags("add --stop-pods, which restarts them; or restore beside it, with --as NEW") == ["--stop-pods"]


def test_the_owner_chooses_the_data_that_is_neither_almost_empty_nor_of_a_copy() -> None:
    old = "0a1b2c3d in the bin of node n1 (deleted at 2026-01-01T10:00:00Z, 1.2 MiB)"
    new = "the backup 4e5f6a7b (made at 2026-01-01T10:01:00Z by cluster 11223344, 4.0 KiB)"
    assert largest_source(f"a/b has data from 2 different volumes or copies: {old}; {new}") == "0a1b2c3d"
    assert largest_source(f"{new}; the directory pvc-1-2 on node m1 (512 B)") == "4e5f6a7b"
    assert largest_source(f"{new}; the directory pvc-1-2 on node m1 (512 B)", {"11223344"}) == "pvc-1-2"
