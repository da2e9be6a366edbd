"""Goal: a page of the timeline has its entries, gaps and diffs in order, within limits, and without a Secret's values.
Method: histories that are written here. test_server.py reads a real one."""

import json
from datetime import UTC, datetime

import pytest
from knarr.client.history import Change, Gap, History, group_entries
from knarr.client.wire import finish
from knarr.dashboard.timeline import LINES_MAX, read_timeline, timeline_json

from tests.support.memory_api import MemoryApi


def time(seconds):
    return datetime.fromtimestamp(seconds, UTC)


def change(number, before=None, after=None, **fields):
    """The number is its revision, its time and its entry."""
    own = {"entry": f"{number:010x}", "user": "alice", "resource": "configmaps", "kind": "ConfigMap", "name": "a"}
    return Change(revision=number, time=time(number), before=before, after=after, **own | fields)


def page(*changes, **fields):
    return timeline_json(History(entries=tuple(group_entries(changes)), **fields), {})


@pytest.mark.parametrize(
    ("gap", "more", "order"),
    [
        ((25, 27), False, ["gap", 20, 10]),
        ((12, 15), False, [20, "gap", 10]),
        ((1, 5), False, [20, 10, "gap"]),
        ((1, 5), True, [20, 10]),  # it is on a later page
        ((1, 15), True, [20, 10, "gap"]),
    ],
)
def test_a_gap_stands_where_it_began(gap, more, order):
    found = page(change(20), change(10), gaps=(Gap(*map(time, gap)),), more=more)
    assert ["gap" if "gap" in each else int(each["id"], 16) for each in found["items"]] == order
    assert found["older"] == (10 if more else 0)


@pytest.mark.parametrize(
    ("fields", "action", "undo"),
    [
        ({"operation": "create"}, "created", "knarr undo 0000000001"),
        ({"verb": "delete"}, "deleted", "knarr undo 0000000001"),
        ({"operation": "erase"}, "erased", ""),
        ({"category": "status"}, "changed", ""),
        ({"entry": ""}, "changed", ""),
        ({"entry": "1; reboot"}, "changed", ""),
    ],
)
def test_only_an_edit_has_a_command_to_undo_it(fields, action, undo):
    [entry] = page(change(1, **fields))["items"]
    assert (entry["changes"][0]["action"], entry["undo"]) == (action, undo)


def test_a_long_diff_is_cut_and_control_characters_are_escaped():
    data = {f"k{number}": "\x1b" * 10_000 for number in range(LINES_MAX + 5)}
    [entry] = page(change(1, {}, {"data": data}, user="\u202eeve"))["items"]
    [shown] = entry["changes"]
    assert (len(shown["lines"]), shown["omitted"]) == (LINES_MAX, 5)
    assert all(line.isprintable() and len(line) < 5000 for line in (entry["user"], *shown["lines"]))


def test_a_secret_shows_no_value_even_if_the_server_sends_one():
    def secret(value, **more):
        return {"data": {"key": value, **more}, "metadata": {"annotations": {"copy": f"{value}\n{value}"}}}

    found = page(change(1, secret("hunter1"), secret("hunter2", added="hunter3"), resource="secrets"))
    assert "hunter" not in json.dumps(found)
    assert found["items"][0]["changes"][0]["lines"][:2] == [
        "data.key: (hidden) -> (hidden, changed)",
        "+ data.added: (hidden)",
    ]


def test_another_cluster_gets_a_note():
    found = finish(read_timeline(MemoryApi(), {}))
    assert "keeps no history" in found["unavailable"] and not found["items"]
