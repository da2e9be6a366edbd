"""Goal: entries are whole and in order however the server cuts its pages, and a deletion leads to its cause. Method:
scripted changes behind a stand-in for the route."""

from types import SimpleNamespace

import pytest
from knarr.client.deletion_causes import deletion_cause
from knarr.client.errors import BadRequest, Forbidden, NotFound
from knarr.client.history import Gap, HistoryUnavailable, permission_hint, read_changes, read_history, read_latest
from knarr.client.wire import finish
from knarr.kits.text.timestamps import format_micro_time

from tests.support.history_pages import HistoryPages, moment, record
from tests.support.memory_api import MemoryApi

INTERLEAVED = [record(revision, entry) for revision, entry in enumerate("abcddcbbca", 1)]


@pytest.mark.parametrize("page_size", [1, 3, 500])
@pytest.mark.parametrize("limit", [1, 2, 3, 4, None])
def test_entries_are_whole_across_pages(page_size, limit):
    history = finish(read_history(HistoryPages(INTERLEAVED, page_size), limit=limit))
    found = [(entry.id, [change.revision for change in entry.changes]) for entry in history.entries]
    assert found == [("a", [1, 10]), ("c", [3, 6, 9]), ("b", [2, 7, 8]), ("d", [4, 5])][:limit]
    assert history.entries[0].time == moment(1)
    assert history.more == (limit in (1, 2, 3))


def test_other_users_and_unknown_authors_never_join_an_entry():
    records = [record(1, "a"), record(2, "", user=""), record(3, "", user=""), record(4, "a", user="mallory")]
    assert [len(entry.changes) for entry in finish(read_history(HistoryPages(records))).entries] == [1, 1, 1, 1]
    assert len(finish(read_history(HistoryPages(records, 1), limit=1)).entries[0].changes) == 1


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, [10, 50]), ({"since": moment(30)}, [50]), ({"until": moment(30)}, [10]), ({"limit": 1}, [50])],
)
def test_only_the_gaps_of_the_period_are_reported(options, expected):
    gaps = [{"since": format_micro_time(moment(at)), "until": format_micro_time(moment(at + 5))} for at in (50, 10)]
    history = finish(read_history(HistoryPages([record(1, "a"), record(40, "b")], gaps=gaps), **options))
    assert history.gaps == tuple(Gap(moment(at), moment(at + 5)) for at in expected)


@pytest.mark.parametrize("stale_request", [0, 1, 2, 3, None])
def test_one_stale_page_makes_the_history_stale(stale_request):
    """The last request is for the rest of the entry."""
    requests = []

    async def request(*arguments, **options):
        requests.append(options)
        pages = HistoryPages(records, 1, stale=len(requests) - 1 == stale_request)
        return await pages.request(*arguments, **options)

    records = [record(revision, entry) for revision, entry in enumerate("abaa", 1)]
    client = SimpleNamespace(request=request)
    assert finish(read_history(client, limit=1)).stale == (stale_request is not None) and len(requests) == 4
    requests.clear()
    assert finish(read_latest(client, limit=2)).stale == (stale_request in (0, 1))


DENIED = Forbidden(403, "Forbidden", 'User "a" cannot get resource "history"', {"kind": "history"})


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (NotFound(404, "", "404 page not found"), HistoryUnavailable),
        (Forbidden(403, "Forbidden", 'User "a" cannot get path "/knarr/v1/history"'), HistoryUnavailable),
        (BadRequest(400, "BadRequest", "other words", {"causes": [{"reason": "HistoryOff"}]}), HistoryUnavailable),
        (b"<html>", HistoryUnavailable),
        (BadRequest(400, "BadRequest", "invalid selector"), BadRequest),
        (DENIED, Forbidden),
    ],
)
def test_a_cluster_without_history_is_told_from_other_errors(answer, expected):
    api = MemoryApi()
    api.responses["/knarr/v1/history"] = answer
    with pytest.raises(expected) as caught:
        finish(read_history(api))
    assert ("knarr:history-reader" in permission_hint(caught.value)) == (answer is DENIED)


def deletion(revision, entry, name, *, uid="", owner="", waits=False, waited=False, **fields):
    """The deletion of an object whose uid is its name. Without an entry, a controller made it."""
    metadata = {"uid": uid or name, "ownerReferences": [{"name": owner, "uid": owner}] if owner else []}
    marked = {"metadata": metadata | {"deletionTimestamp": "2026-01-31T10:00:00Z"}}
    fields |= {"class": "edit" if entry else "controller", "operation": "update" if waits else "delete"}
    states = {"before": marked if waited else {"metadata": metadata}, "after": marked if waits else None}
    return record(revision, entry, name, verb="delete", **states, **fields)


NAMESPACE = {"resource": "namespaces", "namespace": ""}
DEFINITION = {"resource": "customresourcedefinitions", "namespace": ""}
WIDGET = {"group": "example.com", "resource": "widgets"}


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([deletion(1, "ns", "shop", waits=True, **NAMESPACE), deletion(2, "", "x")], "ns"),
        ([deletion(1, "crd", "widgets.example.com", waits=True, **DEFINITION), deletion(2, "", "x", **WIDGET)], "crd"),
        ([deletion(1, "top", "a"), deletion(2, "", "b", owner="a"), deletion(3, "", "c", owner="b")], "top"),
        ([deletion(1, "node", "n", namespace=""), deletion(2, "", "x", owner="n")], "node"),
        ([deletion(1, "own", "x", waits=True), deletion(2, "", "x", waited=True)], "own"),
        ([deletion(1, "earlier", "a", uid="other"), deletion(2, "", "b", owner="a")], None),
        (
            [
                deletion(1, "earlier", "shop", waits=True, **NAMESPACE),
                deletion(2, "", "shop", waited=True, **NAMESPACE),
                record(3, "again", "shop", operation="create", after={"metadata": {"uid": "new"}}, **NAMESPACE),
                deletion(4, "", "x"),
            ],
            None,
        ),
        ([deletion(1, "", "a", owner="b"), deletion(2, "", "b", owner="a")], None),
    ],
)
def test_a_controllers_deletion_leads_to_the_edit_that_caused_it(records, expected):
    client = HistoryPages(records)
    [last] = finish(read_changes(client, include="all", limit=1))
    cause = finish(deletion_cause(client, last))
    assert (cause and cause.entry) == expected
