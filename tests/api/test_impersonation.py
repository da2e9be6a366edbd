"""Goal: a request with impersonation headers runs as the user in them, as in Kubernetes, and never as its sender.
Method: SelfSubjectReviews, sent by the administrator or by a ServiceAccount with few permissions."""

from __future__ import annotations

from typing import Any

import pytest

from tests.api.teams import RBAC, ensure, rule
from tests.support.polling import eventually
from tests.support.targets import Answer, Target

AUTHENTICATED = "system:authenticated"
ACCOUNT = "system:serviceaccount"


def who_am_i(target: Target, token: str = "", **values: Any) -> Answer:
    headers = {f"Impersonate-{name}": value for name, value in values.items()}
    return target.http("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", {}, headers=headers, token=token)


@pytest.mark.parametrize(
    ("user", "group", "groups"),
    [
        ("józef", "", [AUTHENTICATED]),
        ("ann", "équipe", ["équipe", AUTHENTICATED]),
        (f"{ACCOUNT}:a:b", "", ["system:serviceaccounts", "system:serviceaccounts:a", AUTHENTICATED]),
        (f"{ACCOUNT}:a:b", "staff", ["staff", AUTHENTICATED]),
        (f"{ACCOUNT}:a:b:c", "", [AUTHENTICATED]),
        (f"{ACCOUNT}::b", "", [AUTHENTICATED]),
        ("system:anonymous", AUTHENTICATED, [AUTHENTICATED, "system:unauthenticated"]),
    ],
)
def test_the_impersonated_user_has_these_groups(shared: Target, user: str, group: str, groups: list[str]) -> None:
    response = who_am_i(shared, User=user.encode(), **({"Group": group.encode()} if group else {}))
    assert response.json()["status"]["userInfo"] == {"username": user, "groups": groups}


def test_an_unauthenticated_user_is_not_made_authenticated(shared: Target) -> None:
    assert who_am_i(shared, User="ann", Group="system:unauthenticated").code == 403


def test_a_name_that_is_not_utf8_is_not_ignored(shared: Target) -> None:
    assert who_am_i(shared, User=b"j\xf3zef").code == (201 if shared.foreign else 400)


def test_each_part_of_an_identity_needs_its_permission(shared: Target) -> None:
    rules = [rule("impersonate", "users groups uids userextras/scopes", resourceNames=["ann"])]
    ensure(shared, f"{RBAC}/clusterroles", "proxy", rules=rules)
    subjects = [{"kind": "ServiceAccount", "namespace": "b", "name": "mine"}]
    role = {"kind": "ClusterRole", "name": "proxy"}
    ensure(shared, f"{RBAC}/clusterrolebindings", "proxy", roleRef=role, subjects=subjects)
    token = shared.post("/api/v1/namespaces/b/serviceaccounts/mine/token", {"spec": {}})["status"]["token"]
    permitted = dict.fromkeys(("User", "Group", "Uid", "Extra-Scopes"), "ann")
    eventually(lambda: who_am_i(shared, token, **permitted).code == 201)
    for header in (*permitted, "Extra-Other"):
        for value in (b"bob", "józef".encode()):
            assert who_am_i(shared, token, **permitted | {header: value}).code == 403, (header, value)
    assert shared.http("GET", "/version", headers={"Impersonate-User": "bob"}, token=token).code == 403
