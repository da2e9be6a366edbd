"""Goal: the drill's owner reads a hint as a person would. Method: hints in the style of knarr's own."""

from __future__ import annotations

import pytest

from tests.chaos.drill.hints import advice, complaint, from_help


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
