"""Goal: views report a probable mistake, and stay silent about correct reads that find nothing. Method: a table of
reads, each in the reconcile of some key."""

from typing import NamedTuple

import pytest
from knarr.client.resources import NODES, PODS, SECRETS, SERVICES
from knarr.controllers.runtime.given import given
from knarr.operators import Controller, Plan, Row, Watch, controller
from knarr.operators.views import CheckedViews


class Pod(Row):
    pass


class Node(Row):
    pass


class Service(Row):
    pass


class Alike(NamedTuple):
    number: int


def item(kind, namespace, name, **metadata):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"namespace": namespace, "name": name} | metadata}


WATCHES = (
    Watch(PODS, Pod, indexes=("metadata.generateName",), counts=(Alike,)),
    Watch(PODS, Pod),
    Watch(NODES, Node),
    Watch(SERVICES, Service),
    Watch(SERVICES, Row),
    Watch(SECRETS, Row),
)
OWNER = {"apiVersion": "v1", "kind": "A", "name": "a", "uid": "owner", "controller": True}
OBJECTS = [
    item("Pod", "shop", "web", uid="u", generateName="web", ownerReferences=[OWNER]),
    item("Pod", "shop", "n"),
    item("Pod", "shop", "shop"),
    item("Pod", "shop", "owner"),
    item("Pod", "shop", "u"),
    item("Node", "", "n"),
]
CONTROLLER = Controller("c", "c", WATCHES, (), lambda *_: Plan())


def views_of(key, reports):
    return CheckedViews(given(CONTROLLER, OBJECTS), CONTROLLER, reports.append, key, "shop" if key else "")


@pytest.mark.parametrize(
    ("key", "read", "report"),
    [
        ("", lambda v: v[Row], "give each kind its own row class"),
        ("", lambda v: v[Pod].get("web", "shop"), "the namespace comes before the name: there is a Pod shop/web"),
        ("web/a", lambda v: v.check_order(WATCHES[0], "web", "shop"), ""),
        ("/web", lambda v: v.check_order(WATCHES[0], "web", "shop"), ""),
        ("", lambda v: v.check_order(WATCHES[0], "n", "shop"), ""),
        ("", lambda v: v.check_order(WATCHES[0], "shop", "shop"), ""),
        ("", lambda v: v[Pod].get("other", "gone"), ""),
        ("shop/web", lambda v: v[Pod].get("shop", "gone"), ""),
        ("shop/web", lambda v: v[Pod].get("other", "gone"), "reads the namespace other, but watches only shop"),
        ("shop/web", lambda v: v[Pod].get("shop", ""), ""),
        ("shop/web", lambda v: v[Pod].get("", ""), ""),
        ("shop/web", lambda v: v[Pod].get("a=b", ""), "'a=b' is not the name of one"),
        ("/gone", lambda v: v[Pod].get("", "gone"), ""),
        ("shop/web", lambda v: v[Pod].get("", "n"), ""),
        ("", lambda v: v[Service].get("", "gone"), ""),
        ("shop/web", lambda v: v[Service].get("", "gone"), "a Service is in a namespace"),
        ("shop/web", lambda v: v[Node].get("", "gone"), ""),
        ("shop/web", lambda v: v[Node].get("shop", "n"), ""),
        ("shop/web", lambda v: v[Node].get("other", "n"), "a Node is cluster-scoped"),
        ("shop/web", lambda v: v[Service].selected({}), ""),
        ("", lambda v: v[Node].in_namespace(""), ""),
        ("shop/web", lambda v: v[Pod].controlled_by("web"), "'web' is a name, not a uid"),
        ("shop/web", lambda v: v[Pod].of_uid("a/b"), "'a/b' is a name, not a uid"),
        ("shop/web", lambda v: v[Pod].owned_by("unknown"), ""),
        ("shop/", lambda v: v[Pod].owned_by(""), ""),
        ("shop/u", lambda v: v[Pod].owned_by("u"), ""),
        ("shop/owner", lambda v: v[Pod].of_uid("owner"), ""),
        ("", lambda v: v[Pod].owned_by("unknown"), ""),
    ],
)
def test_only_a_probable_mistake_is_reported(key, read, report):
    reports = []
    read(views_of(key, reports))
    assert len(reports) == bool(report) and report in "".join(reports)


def test_counts_and_indexes_are_read_and_remembered():
    views = views_of("", [])
    assert views.counts(Alike).of("owner", {}) == [Alike(1)]
    assert views[Pod].field_values("metadata.generateName")["web"] == 1
    [web] = views[Pod].with_field("metadata.generateName", "web")
    assert (list(views.reads.by_object().values()), len(views.reads.values)) == ([web], 2)
    with pytest.raises(ValueError, match="use labelled"):
        views.counts(Alike).of("owner", {"a": "b"})


def test_an_unwatched_row_is_answered_with_the_users_own_classes():
    class Web(Row, resource=SERVICES):
        pass

    operator = controller(Web, name="webs")(lambda *_: Plan())
    with pytest.raises(KeyError, match=r"^webs has no Watch for .* its row classes are Web$"):
        CheckedViews(given(operator, []), operator, print)[Pod]
