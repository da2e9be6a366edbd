"""Goal: `knarr status` says when a master's history is incomplete, and fails while it cannot be written. Method: the
whole command runs on the healthy master of conftest.py."""

import pytest
from knarr.status import history_status

GAP = {"since": "2026-01-01T10:00:00.500000Z", "until": "2026-01-01T10:05:00.500000Z"}
LATER = {key: text.replace("T10", "T11") for key, text in GAP.items()}


@pytest.mark.parametrize(
    ("state", "lines", "problem"),
    [
        ({}, [], ""),
        ({"gaps": [GAP]}, ["has a gap from 2026-01-01T10:00:00Z to 2026-01-01T10:05:00Z"], ""),
        ({"gaps": [LATER, GAP]}, ["has 2 gaps, the last from 2026-01-01T11:00:00Z to 2026-01-01T11:05:00Z"], ""),
        ({"gaps": [GAP], "copying": True}, ["is being copied from the other masters"], ""),
        ({"problem": "the disk is full"}, ["the disk is full"], "the history cannot be written: the disk is full"),
        ({"enabled": False, "problem": "it stays"}, ["it stays"], "the history is off, but it stays"),
        ({"enabled": False, "setAside": ["/a"]}, ["is off; what it had recorded stays in /a until you delete it"], ""),
    ],
)
def test_the_state_of_the_history(host, state, lines, problem):
    host.api.responses[history_status.PATH] = {"enabled": True, "problem": "", "gaps": []} | state
    assert host.lines("history") == lines
    found = host.run()[1]
    assert problem in found and bool(found) == bool(problem)
