"""Goal: the calls of `knarr.raft` behave as documented. Method: a group of one member."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.raft import Member, TlsFiles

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


@pytest.mark.parametrize(
    ("address", "tls", "is_warned"),
    [
        ("192.0.2.1:7000", None, True),
        ("[2001:db8::1]:7000", None, True),
        ("0.0.0.0:7000", None, True),
        ("192.0.2.1:7000", TlsFiles("ca", "certificate", "key"), False),
        ("localhost:7000", None, False),
        ("127.0.0.2:7000", None, False),
        ("[::1]:7000", None, False),
        ("no address", None, False),
    ],
)
def test_a_member_that_other_hosts_can_reach_without_tls_is_warned_of(monkeypatch, recwarn, address, tls, is_warned):
    monkeypatch.setattr("knarr.raft._core", Mock())  # No socket is opened.
    Member.open("data", "a", address, tls=tls)
    assert [(each.filename, address in str(each.message)) for each in recwarn] == [(__file__, True)] * is_warned
