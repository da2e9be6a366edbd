"""Goal: the calls of `knarr.raft` behave as documented. Method: a group of one member."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.raft import Member

from tests.support.clusters import free_port


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    with Member.open(tmp_path / "a", "a", f"localhost:{free_port('127.0.0.1')}") as opened:
        yield opened


def test_a_watch_begins_at_the_call(member: Member) -> None:
    changes = member.watch(seconds=60)
    member.propose({"k": b"v"})
    assert next(changes).key == "k"


def test_a_text_is_rejected_as_a_value(member: Member) -> None:
    with pytest.raises(TypeError, match="the value of 'k' must be bytes"):
        member.propose({"k": "v"})  # type: ignore[dict-item]
