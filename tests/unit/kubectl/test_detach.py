"""Goal: only the whole sequence of keys detaches, and no other key is lost. Method: typed bytes, read in pieces."""

import pytest
from knarr.kubectl.errors import CommandError
from knarr.kubectl.remote.detach import DetachFilter


def test_a_sequence_detaches_across_reads():
    keys = DetachFilter("")
    assert [keys.feed(each) for each in (b"ls\x10", b"\x11more")] == [(b"ls", False), (b"", True)]


def test_an_abandoned_sequence_reaches_the_container():
    keys = DetachFilter("ctrl-a,d")
    assert [keys.feed(each) for each in (b"\x01", b"x", b"\x01\x01d")] == [
        (b"", False),
        (b"\x01x", False),
        (b"\x01", True),
    ]


def test_an_unknown_key_is_rejected():
    with pytest.raises(CommandError, match="alt-x"):
        DetachFilter("alt-x")
