"""Goal: new namespaces get their defaults, and deleted ones are emptied. Method: the plans for given views."""

from typing import Any
from unittest.mock import Mock

import pytest
from knarr.client.errors import ApiError
from knarr.client.protocol import Resource
from knarr.client.resources import (
    CONFIG_MAPS,
    NAMESPACES,
    SERVICE_ACCOUNTS,
)
from knarr.controllers.access import root_ca, serviceaccount
from knarr.controllers.deletion import namespace
from knarr.controllers.runtime.declare import Catalog

from tests.unit.controllers.support import World
from tests.unit.controllers.views import catalog, meta


def test_each_namespace_gets_its_account_and_root_ca_again_and_again() -> None:
    w = World(serviceaccount.CONTROLLER, root_ca.CONTROLLER, settings={"root_ca": "PEM"})
    w.put(NAMESPACES, {"metadata": {"name": "n"}, "status": {"phase": "Active"}})
    w.put(NAMESPACES, {"metadata": {"name": "ending"}, "status": {"phase": "Terminating"}})
    assert w.settle() == 2
    assert [sa["metadata"]["namespace"] for sa in w.of(SERVICE_ACCOUNTS)] == ["n"]
    assert w.of(CONFIG_MAPS)[0]["data"] == {"ca.crt": "PEM"}
    w.remove(SERVICE_ACCOUNTS, "n", "default")
    w.put(CONFIG_MAPS, w.of(CONFIG_MAPS)[0] | {"data": {"ca.crt": "forged"}})
    assert w.settle() == 2
    assert w.of(SERVICE_ACCOUNTS) and w.of(CONFIG_MAPS)[0]["data"] == {"ca.crt": "PEM"}


def test_a_namespace_ends_when_all_in_it_has_ended() -> None:
    w = World(namespace.CONTROLLER)
    events = Resource("", "v1", "events", "Event")
    w.put(
        NAMESPACES,
        {
            "metadata": {"name": "n", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"finalizers": ["kubernetes"]},
        },
    )
    views = w.views["namespace"]
    views.catalog = catalog(pods=[meta("p", finalizers=["f"])]).catalog
    plan = w.step("namespace", "/n")
    assert [(x.verb, x.resource.plural) for x in plan.writes] == [("patch", "namespaces"), ("deletecollection", "pods")]
    told = {c["type"]: (c["status"], c["message"]) for c in plan.writes[0].body["status"]["conditions"]}
    both = {"pods": [meta("p", deletionTimestamp="t")], "configmaps": [meta("c")]}
    for there, deleted in ((both, []), ({"configmaps": both["configmaps"]}, ["configmaps"])):
        views.catalog = catalog(**there).catalog
        writes = w.plan("namespace", "/n").writes
        assert [x.resource.plural for x in writes if x.verb == "deletecollection"] == deleted, "pods end first"
    assert told["NamespaceContentRemaining"] == ("True", "Some resources are remaining: pods. has 1 resource instances")
    assert told["NamespaceFinalizersRemaining"][1].endswith("finalizers remaining: f in 1 resource instances")
    views.catalog = Catalog(catalog().catalog.entries, [events], complete=False, failures=["a/v1: stale"])
    assert not any(x.subresource == "finalize" for x in w.plan("namespace", "/n").writes), "not known to be empty"
    views.catalog = Catalog(catalog().catalog.entries, [events], complete=True)
    last = [(x.verb, x.resource.plural, x.subresource) for x in w.plan("namespace", "/n").writes]
    assert last[1:] == [("deletecollection", "events", ""), ("update", "namespaces", "finalize")]


def test_a_new_namespace_is_not_emptied_in_place_of_an_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    w = World(namespace.CONTROLLER)
    w.put(
        NAMESPACES, meta("n", "", deletionTimestamp="2026-01-01T00:00:00Z") | {"spec": {"finalizers": ["kubernetes"]}}
    )
    w.views["namespace"].catalog = catalog(configmaps=[meta("c")]).catalog
    w.step("namespace", "/n")
    w.stalled.add(NAMESPACES)
    w.put(NAMESPACES, meta("n", "", uid="new"))
    monkeypatch.setattr(w, "write", sent := Mock(wraps=w.write))
    w.step("namespace", "/n")
    assert [call.args[0].verb for call in sent.call_args_list] == ["patch"]


@pytest.mark.parametrize(
    ("response", "finalized"), [({"items": []}, True), ({"items": [{}]}, False), (ApiError(503, "", "down"), False)]
)
def test_a_namespace_stays_until_the_server_confirms_that_it_is_empty(
    monkeypatch: pytest.MonkeyPatch, response: Any, finalized: bool
) -> None:
    w = World(namespace.CONTROLLER)
    w.put(
        NAMESPACES, meta("n", "", deletionTimestamp="2026-01-01T00:00:00Z") | {"spec": {"finalizers": ["kubernetes"]}}
    )
    w.views["namespace"].catalog = catalog().catalog
    monkeypatch.setattr(w, "respond", lambda question: response if "/n/configmaps" in question.path else {"items": []})
    plan = w.plan("namespace", "/n")
    assert (plan.writes[-1].subresource == "finalize") == finalized == (plan.requeue_after is None)
    failing = [c["message"] for c in plan.writes[0].body["status"]["conditions"] if c["status"] == "True"]
    assert failing == (["cannot list configmaps: down"] if isinstance(response, ApiError) else [])
