"""Goal: `knarr status` calls a master silent only if this one should hear from it. Method: its text for the lists of
members that a leader, a follower and a master without a leader have."""

import pytest
from knarr.cli.verbs import status


@pytest.mark.parametrize(
    ("leader", "heard", "silent"),
    [("a", "abc", ""), ("a", "ab", "c"), ("b", "ab", ""), ("b", "a", "b"), (None, "a", "bc")],
)
def test_master_a_reports_the_silence_that_it_can_know(leader, heard, silent):
    members = [
        {"name": name, "address": "", "voter": True, "leads": name == leader, "heard": name in heard, "lag": None}
        for name in "abc"
    ]
    cluster = {"standing": {"term": 2, "leads": leader == "a", "leader": leader}, "live_bytes": 0}
    lines = status.master_lines({"members": members, "cluster": cluster})
    assert [line.split()[0] for line in lines if "not responding" in line] == list(silent)


@pytest.mark.parametrize(("heard", "lag", "shown"), [(True, 7, True), (True, 348, False), (False, 347, False)])
def test_a_lag_is_shown_only_if_the_leader_has_measured_it(heard, lag, shown):
    member = {"name": "b", "address": "", "voter": True, "leads": False, "heard": heard, "lag": lag}
    cluster = {"standing": {"term": 2, "leads": True, "applied": 348}, "live_bytes": 0}
    assert ("behind" in status.master_lines({"members": [member, member], "cluster": cluster})[1]) == shown
