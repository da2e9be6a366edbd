"""Goal: requests for the history are parsed strictly, show a user only what is theirs, and hide the values of Secrets.
Method: the pure parts, with tables of rights and a list of changes in place of the core."""

import itertools
import json
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from knarr.apiserver.history import pages, past, turns
from knarr.apiserver.history.access import Access, Right, Sources, Start
from knarr.apiserver.history.coverage import STALE, inexactness
from knarr.apiserver.history.query import LIMIT_MAX, Query, parse_query
from knarr.apiserver.history.secrets import CHANGED, HIDDEN, blank_values, hide_values
from knarr.apiserver.http import User
from knarr.errors import StatusError

CREATED = {"a": Start(10, 100.0), "b": Start(20, 200.0), "other": Start(1, 1.0)}


def access(*grants: str) -> Access:
    """grants: RESOURCE@NAMESPACE or RESOURCE/NAME@NAMESPACE. An empty namespace is the whole cluster."""

    def is_allowed(right: Right, namespace: str) -> bool:
        whats = (right.resource, f"{right.resource}/{right.name}")
        return any(f"{what}@{where}" in grants for what in whats for where in ("", namespace))

    return Access("alice", Sources(is_allowed, CREATED.get, CREATED.keys))


def change(revision: int, namespace: str = "a", plural: str = "configmaps", name: str = "x") -> dict:
    found = {"revision": revision, "group": "", "plural": plural, "namespace": namespace, "name": name}
    return found | {"before": None, "after": b"{}"}


class Recorded:
    """Like the core's `changes`, for the filters by namespace and revision."""

    def __init__(self, *changes: dict) -> None:
        self.all = sorted(changes, key=lambda each: -each["revision"])
        self.asked: list[dict] = []

    def changes(self, **asked):
        self.asked.append(asked)
        found = [
            each
            for each in self.all
            if asked["after"] < each["revision"] < (asked["before"] or 10**9)
            and asked["namespace"] in (None, each["namespace"])
        ]
        last = found[asked["limit"] - 1]["revision"] if len(found) > asked["limit"] else 0
        return [each for each in found if each["revision"] >= last], last


def read(history: Recorded, user: Access, **query) -> tuple[list[int], int, bool]:
    page = pages.read_page(history, user, Query(**query), clock=lambda: 0)
    return [each["revision"] for each in page.changes], page.next, page.hidden


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"namespce": "a"}, "unknown parameter 'namespce'"),
        ({"limit": "-1"}, "limit must be a whole number"),
        ({"before": "9" * 20}, "before must be a whole number"),
        ({"after": "\N{ARABIC-INDIC DIGIT ONE}"}, "after must be a whole number"),
        ({"since": "2h"}, "since must be a time"),
        ({"until": "2026-01-01T00:00:00"}, "until must be a time"),
        ({"since": "2026-01-02T00:00:00Z", "until": "2026-01-01T00:00:00Z"}, "since is later"),
        ({"include": "everything"}, "include must be one of"),
        ({"secrets": "1"}, "secrets must be one of"),  # The audit log knows only `true`.
        ({"group": "apps"}, "group needs a resource"),
        ({"labelSelector": "a" * 5000}, "labelSelector is longer"),
    ],
)
def test_bad_parameters_are_named(given, message):
    with pytest.raises(StatusError, match=message) as raised:
        parse_query(given)
    assert raised.value.code == 400


@pytest.mark.parametrize(
    ("given", "query", "home"),
    [
        ({"timeout": "5s", "since": "", "limit": "0"}, Query(), None),
        ({"namespace": "", "limit": "99999"}, Query(namespace="", limit=LIMIT_MAX), ""),
        ({"namespace": "a", "since": "0001-01-01T00:00:00Z"}, Query(namespace="a", since=0.0), "a"),
        ({"resource": "namespaces"}, Query(resource="namespaces", namespace=""), None),
        ({"resource": "namespaces", "name": "a"}, Query(resource="namespaces", namespace="", name="a"), "a"),
        ({"resource": "namespaces", "namespace": "a"}, Query(resource="namespaces", namespace="", name="a"), "a"),
    ],
)
def test_parameters(given, query, home):
    assert parse_query(given) == query and query.home == home


@pytest.mark.parametrize(
    ("grants", "one", "is_visible"),
    [
        (("history@", "configmaps@"), change(9), True),
        (("history@", "configmaps@"), change(9, "deleted"), True),
        (("history@a", "configmaps@a"), change(10), True),
        (("history@a", "configmaps@a"), change(9), False),
        (("history@", "configmaps@a"), change(9), False),
        (("history@a", "configmaps@"), change(9), False),
        (("history@a", "configmaps@"), change(30, "b"), False),
        (("history@deleted", "configmaps@deleted"), change(30, "deleted"), False),
        (("history@",), change(30), False),
        (("configmaps@",), change(30), False),
        (("history@a", "configmaps/x@a"), change(30), True),
        (("history@a", "configmaps/y@a"), change(30), False),
        (("history@a", "nodes@"), change(30, "", "nodes"), False),
        (("history@a", "namespaces@a"), change(10, "", "namespaces", "a"), True),
        (("history@a", "namespaces@a"), change(9, "", "namespaces", "a"), False),
        (("history@a", "namespaces@"), change(30, "", "namespaces", "b"), False),
    ],
)
def test_who_sees_a_change(grants, one, is_visible):
    assert access(*grants).may_read(one) == is_visible


TENANT = ("history@a", "configmaps@a")
OF_TWO = (*TENANT, "history@b", "configmaps@b")


def test_a_page_does_not_tell_of_changes_that_the_user_may_not_know():
    foreign = [change(revision, "other") for revision in range(40, 900)]
    mine = (change(1000), change(30, "b"))
    for history in (Recorded(*mine), Recorded(*mine, *foreign, change(9), change(15, "b"))):
        assert read(history, access(*OF_TWO), entry="e") == ([1000, 30], 0, False)
        assert read(history, access(*OF_TWO), limit=2) == ([1000, 30], 30, False)
        assert read(history, access(*OF_TWO), limit=1, before=30, entry="e") == ([], 0, False)


def test_hidden_counts_only_for_an_entry_in_the_users_own_namespace():
    history = Recorded(change(30), change(31, plural="secrets"))
    assert read(history, access(*TENANT), entry="e") == ([30], 0, True)
    assert read(history, access(*TENANT)) == ([30], 0, False)
    assert (history.asked[-1]["namespace"], history.asked[-1]["after"]) == ("a", 9)


def test_a_page_ends_between_revisions_at_its_limits(monkeypatch):
    history = Recorded(change(30), change(31), change(31, name="y"), change(32))
    assert read(history, access(*TENANT), limit=2) == ([32, 31, 31], 31, False)
    monkeypatch.setattr(pages, "PAGE_BYTES_MAX", 1)
    assert read(history, access(*TENANT)) == ([32], 32, False)


def test_a_long_search_goes_on_in_the_next_page():
    history = Recorded(change(30), *(change(revision, plural="secrets") for revision in range(100, 1000)))
    page = pages.read_page(history, access(*TENANT), Query(), clock=itertools.count(step=10).__next__)
    assert (page.changes, page.next, len(history.asked)) == ([], 800, 1)


@pytest.mark.parametrize(
    ("grants", "query", "message"),
    [
        ((), {}, 'cannot get resource "history" in API group "knarr.dev" at the cluster scope'),
        (TENANT, {"namespace": "b"}, 'resource "history" .* in the namespace "b"'),
        (TENANT, {"namespace": ""}, "at the cluster scope"),
        (TENANT, {"namespace": "a", "resource": "secrets"}, 'cannot get resource "secrets"'),
    ],
)
def test_a_missing_right_is_named(grants, query, message):
    with pytest.raises(StatusError, match=message) as raised:
        read(Recorded(), access(*grants), **query)
    assert raised.value.code == 403


def gap(after: int, upto: int, namespace: str | None = None) -> dict:
    return {"after": after, "upto": upto, "since": after * 10.0, "until": upto * 10.0, "namespace": namespace}


def test_a_tenant_sees_only_the_gaps_of_its_own_time_and_namespace():
    gaps = [gap(2, 5, "a"), gap(5, 15, "a"), gap(30, 40, "b"), gap(30, 40, ""), gap(50, 60)]
    mine = [gap(5, 15, "a") | {"since": 100.0}, gap(50, 60)]
    assert access(*TENANT).visible_gaps(gaps, None) == access(*TENANT).visible_gaps(gaps, "a") == mine
    assert access("history@").visible_gaps(gaps, None) == gaps
    assert access("history@").visible_gaps(gaps, "b") == [gaps[2], gaps[4]]


@pytest.mark.parametrize(("revision", "parts"), [(4, ["only edits", "2 gaps"]), (15, ["a gap"]), (40, [])])
def test_the_past_says_why_it_is_inexact(revision, parts):
    reasons = inexactness({"detailsSince": {"revision": 5, "time": 50.0}}, [gap(10, 15), gap(30, 40)], revision)
    assert all(part in reason for part, reason in zip(parts, reasons, strict=True))


def secret(**data: str) -> dict:
    return {"metadata": {"name": "s", "annotations": {"last-applied": json.dumps(data)}}, "data": data}


def test_a_stale_answer_says_so():
    state = {"revision": 9, "begins": {"revision": 1, "time": 10.0}, "detailsSince": {"revision": 1, "time": 10.0}}
    assert inexactness(state, [], 5, is_stale=True) == [STALE]
    for is_stale, message in ((False, "is in the future"), (True, "is not known yet")):
        with pytest.raises(StatusError, match=message):
            past.find_moment(SimpleNamespace(state=lambda: state), "10", 0, is_stale)


def test_hidden_values_say_only_what_has_changed():
    before, after = secret(same="1", edited="2", gone="3"), secret(same="1", edited="4", new="5")
    hide_values(before, after)
    assert before["data"] == dict.fromkeys(("same", "edited", "gone"), HIDDEN)
    assert after["data"] == {"same": HIDDEN, "edited": CHANGED, "new": HIDDEN}
    assert [each["metadata"]["annotations"]["last-applied"] for each in (before, after)] == [HIDDEN, CHANGED]


@pytest.mark.parametrize(
    "document", [secret(a="word"), {"items": [secret(a="word")]}, {"rows": [{"object": secret(a="word")}, {}]}]
)
def test_the_past_has_no_values(document):
    blank_values(document)
    assert "word" not in json.dumps(document) and '"a": ""' in json.dumps(document)


KINDS = [
    {"group": "", "version": "v1", "plural": "namespaces", "namespaced": False},
    {"group": "", "version": "v1", "plural": "pods", "namespaced": True},
    {"group": "", "version": "v1", "plural": "nodes", "namespaced": False},
    {"group": "m", "version": "v1", "plural": "pods", "namespaced": True, "virtualKind": True},
]


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("api/v1/pods", ("", "list")),
        ("api/v1/namespaces/a/pods", ("a", "list")),
        ("api/v1/namespaces/a/pods/web", ("a", "get")),
        ("api/v1/namespaces", ("", "list")),
        ("api/v1/namespaces/a", ("a", "get")),
        ("api/v1/nodes/a", ("", "get")),
        ("api/v1/namespaces/a/nodes", 404),
        ("api/v1/namespaces/a/namespaces/b", 404),
        ("api/v1/pods/web", 404),
        ("api/v1/namespaces//pods", 404),
        ("api/v2/pods", 404),
        ("api/v1/namespaces/a/pods/web/log", 400),
        ("api/v1/namespaces/a/status", 400),
        ("api/v1/watch/pods", 400),
        ("apis/m/v1/pods", 400),
    ],
)
def test_paths_of_the_past(path, expected):
    try:
        target = past.parse_target(path)
        past.check_kind(target, KINDS)
        outcome = target.home, target.required_right.verb
    except StatusError as error:
        outcome = error.code
    assert outcome == expected


def test_one_user_cannot_take_all_turns():
    shared = turns.Turns(wait_seconds=0)
    with ExitStack() as held:
        held.enter_context(shared.take(User("system:serviceaccount:a:one")))
        with pytest.raises(StatusError, match="too many"):
            held.enter_context(shared.take(User("system:serviceaccount:a:two")))
        for number in range(turns.READERS_MAX - 1):
            held.enter_context(shared.take(User(f"user-{number}")))
        with pytest.raises(StatusError, match="too many"):
            held.enter_context(shared.take(User("late")))
        held.enter_context(shared.take(User("admin", groups=("system:masters",))))
    with shared.take(User("late")):
        pass
