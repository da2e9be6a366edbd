"""Goal: dependents are deleted with their owners, and never otherwise. Method: the plans for given views."""

import json
from typing import Any

import pytest
from knarr._core import Ownership, View
from knarr.client.resources import (
    REPLICA_SETS,
)
from knarr.controllers.deletion import garbage_collector
from knarr.controllers.runtime.declare import META_PATHS, Views
from knarr.controllers.runtime.plan import Plan

from tests.unit.controllers.support import World
from tests.unit.controllers.views import catalog, meta


def owner(name: str, kind: str = "ReplicaSet", api: str = "apps/v1", **more: Any) -> dict[str, Any]:
    return {"apiVersion": api, "kind": kind, "name": name, "uid": name, **more}


def collected(views: Views, key: str) -> list[tuple[str, str, str]]:
    plan: Plan = garbage_collector.reconcile(views, key, None)  # type: ignore[arg-type]
    return [(write.verb, write.name, write.propagation or json.dumps(write.body)) for write in plan.writes]


def test_the_garbage_collector_table() -> None:
    """Each row: what is there, the uid that is the key, what is written. What is written for is told."""
    absent = ("absent", "r", "null")
    block = owner("r", blockOwnerDeletion=True)
    p = lambda *owners, **more: meta("p", ownerReferences=list(owners), **more)  # noqa: E731
    ending = {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}
    orphaning = {"deletionTimestamp": "t", "finalizers": ["orphan", "mine"]}
    kept = json.dumps({"metadata": {"ownerReferences": [owner("q")]}})
    none = json.dumps({"metadata": {"ownerReferences": None}})
    rows: list[tuple[dict[str, Any], str, list[tuple[str, str, str]]]] = [
        ({"pods": [p(owner("r"))], "replicasets": [meta("r")]}, "p", []),
        ({"pods": [p(owner("r"))]}, "p", [absent, ("delete", "p", "Background")]),
        ({"pods": [p(owner("r"))]}, "r", [("delete", "p", "Background")]),
        ({"pods": [p(owner("r"), owner("q"))], "replicasets": [meta("q")]}, "r", [("patch", "p", kept)]),
        ({"pods": [p(owner("r"))], "replicasets": [meta("r", "other")]}, "p", [absent, ("delete", "p", "Background")]),
        ({"pods": [p(owner("x", "Thing", "a/v1"))]}, "p", []),
        ({"replicasets": [meta("r", **ending)], "pods": [p(block)]}, "r", [("delete", "p", "Background")]),
        (
            {"replicasets": [meta("r", **ending)]},
            "r",
            [("patch", "r", json.dumps({"metadata": {"finalizers": []}}))],
        ),
        (
            {"replicasets": [meta("r", **orphaning)], "pods": [p(owner("r"))]},
            "r",
            [("patch", "p", none), ("patch", "r", json.dumps({"metadata": {"finalizers": ["mine"]}}))],
        ),
    ]  # fmt: skip
    for there, key, expected in rows:
        assert collected(catalog(**there), key) == expected, (there, key)
        ownership = Ownership()
        catalog(ownership, **there)
        told = {uid for number in range(4) for uid in ownership.take(number)}
        here = {item["metadata"]["name"] for items in there.values() for item in items}
        assert key in told or key not in here or not expected, (there, told)


def test_the_garbage_collector_hears_of_missing_and_dying_owners_only() -> None:
    """Pods come and go under a ReplicaSet, which at last is deleted in the foreground, and is gone."""
    ownership, pods, sets = Ownership(), View(list(META_PATHS)), View(list(META_PATHS))
    of_pods = ownership.join(pods, "", "Pod", namespaced=True)
    of_sets = ownership.join(sets, "apps", "ReplicaSet", namespaced=True)

    def happens(view: View, what: str, revision: int, item: dict[str, Any]) -> list[list[str]]:
        known = {"uid": item["metadata"]["name"], "resourceVersion": str(revision)}
        event = {"type": what, "object": {"metadata": known | item["metadata"]}}
        view.chunk(json.dumps(event).encode() + b"\n")
        return [ownership.take(of_pods), ownership.take(of_sets)]

    owned, ending = {"ownerReferences": [owner("r")]}, {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}
    assert happens(pods, "ADDED", 1, meta("early", **owned)) == [["early"], []], "its owner is not known yet"
    assert happens(sets, "ADDED", 2, meta("r")) == [[], []]
    for name in ("a", "b"):
        assert happens(pods, "ADDED", 3, meta(name, **owned)) == [[], []], "its owner lives"
    assert happens(pods, "MODIFIED", 4, meta("a", **owned, deletionTimestamp="t")) == [[], []]
    assert happens(pods, "DELETED", 5, meta("a", **owned)) == [[], []], "it owned nothing"
    assert happens(sets, "MODIFIED", 6, meta("r", **ending)) == [[], ["r"]]
    assert happens(pods, "DELETED", 7, meta("b", **owned)) == [["r"], []], "its owner waits for it"
    assert happens(sets, "DELETED", 8, meta("r", **ending)) == [[], ["r"]], "one is left"
    ownership.part(of_sets)
    assert happens(pods, "ADDED", 9, meta("late", **owned)) == [["late"], []], "nobody serves its owner's kind"


def test_owners_in_a_circle_do_not_wait_for_each_other() -> None:
    """a is deleted in the foreground; it is owned by c, c by b, b by a. Every order of looking ends with none left."""
    ending = {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}

    def circle(*ended: str) -> dict[str, Any]:
        by = {"a": "c", "b": "a", "c": "b"}
        refs = {name: [owner(on, "Pod", "v1", blockOwnerDeletion=True)] for name, on in by.items()}
        return {"pods": [meta(n, ownerReferences=refs[n], **(ending if n in ended else {})) for n in by]}

    assert collected(catalog(**circle("a")), "a") == [("delete", "b", "Foreground")]
    assert collected(catalog(**circle("a", "b")), "b") == [("delete", "c", "Foreground")]
    free = json.dumps({"metadata": {"ownerReferences": [owner("b", "Pod", "v1", blockOwnerDeletion=False)]}})
    assert collected(catalog(**circle("a", "b", "c")), "c") == [("patch", "c", free)]
    line = {
        "pods": [
            meta("a", **ending),
            meta("b", ownerReferences=[owner("a", "Pod", "v1", blockOwnerDeletion=True)], **ending),
        ]
    }
    assert collected(catalog(**line), "a") == [], "a line is no circle"


@pytest.mark.parametrize("owners", [[meta("r")], []])
def test_a_cluster_scoped_object_with_a_namespaced_owner_is_never_collected(owners: list[dict[str, Any]]) -> None:
    views = catalog(
        nodes=[meta("n1", "", ownerReferences=[owner("gone", "Node", "v1"), owner("r")])], replicasets=owners
    )
    assert [collected(views, key) for key in ("n1", "r", "gone")] == [[], [], []]
    events = garbage_collector.reconcile(views, "n1", World().now).events
    assert [event.reason for event in events] == ["OwnerRefInvalidNamespace"]


def test_foreground_deletion_first_confirms_that_other_owners_are_gone() -> None:
    views = catalog(
        replicasets=[meta("r", deletionTimestamp="t", finalizers=["foregroundDeletion"])],
        pods=[meta("p", ownerReferences=[owner("r"), owner("unseen")])],
        configmaps=[meta("c", ownerReferences=[owner("p", "Pod", "v1", blockOwnerDeletion=True)])],
    )
    assert collected(views, "p") == [("absent", "unseen", "null"), ("delete", "p", "Foreground")]


def test_an_owner_waits_to_orphan_dependents_of_unavailable_kinds() -> None:
    views = catalog(replicasets=[meta("r", deletionTimestamp="t", finalizers=["orphan"])])
    views.catalog.complete = False
    assert collected(views, "r"), "an API without objects, such as metrics.k8s.io, is often down"
    views.catalog.unlisted = ["boats cannot be listed"]
    plan = garbage_collector.reconcile(views, "r", World().now)
    assert not plan.writes and plan.requeue_after and plan.events[0].reason == "OrphaningDelayed"


@pytest.mark.parametrize(("owners", "writes"), [([], [("delete", "p", "Background")]), ([meta("r")], [])])
def test_dependents_go_with_an_owner_that_was_deleted_just_before_its_kind(owners: list[Any], writes: Any) -> None:
    views = catalog(pods=[meta("p", ownerReferences=[owner("r")])], replicasets=owners)
    views.catalog.former["apps", "ReplicaSet"] = REPLICA_SETS, views.catalog.entries.pop(REPLICA_SETS)
    assert collected(views, "r") == writes
    assert collected(views, "p") == [], "the owner may be newer than the last view"
