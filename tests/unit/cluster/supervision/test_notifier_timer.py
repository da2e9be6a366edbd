"""Goal: the supervisor keeps the notifier going, whatever a check does. Method: shell commands stand in for checks."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.cluster.supervision import notifier_memory
from knarr.cluster.supervision.notifier_timer import RETRY_SECONDS, START_SECONDS_MAX, NotifierTimer

from tests.support.polling import eventually


@pytest.fixture
def timer() -> Iterator[NotifierTimer]:
    made = NotifierTimer("/data")
    yield made
    made.interrupt()
    os.close(made.memory)


def start(timer: NotifierTimer, script: str, has_started: bool = True) -> None:
    timer.command, timer.due_at = ["sh", "-c", script], 0.0
    timer.poll(has_started)


@pytest.mark.parametrize(
    ("script", "pause"), [("cat", 5000.0), ("exit 1", RETRY_SECONDS), ("kill -9 $$", RETRY_SECONDS)]
)
def test_a_check_gets_the_state_and_names_the_next_pause(timer: NotifierTimer, script: str, pause: float) -> None:
    notifier_memory.write(Path(f"/proc/self/fd/{timer.memory}"), b"5000")
    before = time.monotonic()
    start(timer, script)
    eventually(lambda: timer.poll(has_started=True) or timer.child is None)
    assert before + pause <= timer.due_at <= time.monotonic() + pause


def test_a_check_is_ended_at_its_deadline(timer: NotifierTimer) -> None:
    start(timer, "trap '' TERM; exec sleep 100")
    child = timer.child
    timer.due_at = 0.0
    timer.poll(has_started=True)
    assert timer.child is None
    with child:
        assert child.wait() < 0


def test_a_starting_host_is_checked_only_if_its_start_takes_long(timer: NotifierTimer) -> None:
    start(timer, "true", has_started=False)
    assert timer.child is None
    timer.created_at -= START_SECONDS_MAX
    timer.poll(has_started=False)
    assert timer.child is not None
