"""Secrets for the tokens of ServiceAccounts. Method: plain dicts; the server's answers come from a table."""

import base64
import json
from typing import Any

from knarr.client.errors import NotFound
from knarr.client.protocol import Object
from knarr.client.resources import SECRETS, SERVICE_ACCOUNTS
from knarr.controllers.access import serviceaccount_token
from knarr.controllers.runtime.declare import Unanswered

from tests.unit.controllers.support import World

NAME = "kubernetes.io/service-account.name"


def look(w: World) -> list[Object]:
    """One look at the namespace; what was asked with a body."""
    answers: dict[Any, Any] = {}
    asked = []
    views = w.views["serviceaccount-token"]
    while True:
        try:
            plan = serviceaccount_token.reconcile(views.answered(answers), "/n", w.now)
            break
        except Unanswered as more:
            for question in more.questions:
                if question.body:
                    asked.append(json.loads(question.body))
                    answers[question] = {"status": {"token": "t.o.k"}}
                else:
                    answers[question] = NotFound(404, "NotFound", "not there")
    for write in plan.writes:
        w.write(write)
    return asked


def made(account: str) -> tuple[World, Object]:
    w = World(serviceaccount_token.CONTROLLER, settings={"root_ca": "CA"})
    w.put(SERVICE_ACCOUNTS, {"metadata": {"name": "robot", "namespace": "n"}})
    metadata = {"name": "s", "namespace": "n", "annotations": {NAME: account}}
    return w, w.put(SECRETS, {"metadata": metadata, "type": serviceaccount_token.TYPE})


def test_a_secret_is_filled_and_goes_with_its_account() -> None:
    w, secret = made("robot")
    w.put(SECRETS, {"metadata": {"name": "plain", "namespace": "n"}, "type": "Opaque"})
    (asked,) = look(w)
    assert asked["spec"]["boundObjectRef"]["uid"] == secret["metadata"]["uid"]
    found = w.objects[SECRETS, "n", "s"]
    assert {key: base64.b64decode(value) for key, value in found["data"].items()} == {
        "token": b"t.o.k",
        "ca.crt": b"CA",
        "namespace": b"n",
    }
    account = w.objects[SERVICE_ACCOUNTS, "n", "robot"]["metadata"]["uid"]
    assert found["metadata"]["annotations"] == {NAME: "robot", "kubernetes.io/service-account.uid": account}
    revision = w.revision
    assert look(w) == []
    assert w.revision == revision
    w.remove(SERVICE_ACCOUNTS, "n", "robot")
    look(w)
    assert [secret["metadata"]["name"] for secret in w.of(SECRETS)] == ["plain"]


def test_an_account_that_is_made_anew_gets_no_old_secret() -> None:
    w, _ = made("robot")
    look(w)
    w.remove(SERVICE_ACCOUNTS, "n", "robot")
    w.put(SERVICE_ACCOUNTS, {"metadata": {"name": "robot", "namespace": "n"}})
    look(w)
    assert w.of(SECRETS) == []


def test_a_secret_of_nobody_goes() -> None:
    w, _ = made("other")
    look(w)
    assert w.of(SECRETS) == []


def test_a_deleted_secret_leaves_the_list_of_its_account() -> None:
    w, _ = made("robot")
    account = w.objects[SERVICE_ACCOUNTS, "n", "robot"]
    w.put(SERVICE_ACCOUNTS, account | {"secrets": [{"name": "s"}, {"name": "pull"}]})
    look(w)
    w.remove(SECRETS, "n", "s")
    look(w)
    assert w.objects[SERVICE_ACCOUNTS, "n", "robot"]["secrets"] == [{"name": "pull"}]
    revision = w.revision
    look(w)
    assert w.revision == revision


def test_a_secret_of_a_recreated_account_survives_a_view_that_is_behind() -> None:
    w, secret = made("robot")
    w.stalled.add(SERVICE_ACCOUNTS)
    w.put(SERVICE_ACCOUNTS, {"metadata": {"name": "robot", "namespace": "n", "uid": "new"}})
    secret["metadata"]["annotations"]["kubernetes.io/service-account.uid"] = "new"
    w.put(SECRETS, secret)
    w.step("serviceaccount-token", "/n")
    assert w.of(SECRETS)
