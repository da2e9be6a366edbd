"""Goal: a request with impersonation headers runs as the user in them, as in Kubernetes, and never as its sender.
Method: SelfSubjectReviews, sent by the administrator or by a ServiceAccount with few permissions."""

from typing import Any

import pytest

from tests.api.teams import NODE, RBAC, Object, ensure, grant, pod_token, rule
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


def test_headers_without_a_user_are_rejected(shared: Target) -> None:
    response = who_am_i(shared, Group="a")
    user = 'Name:"", UID:"", Groups:[]string{"a"}, Extra:map[string][]string(nil)'
    assert response.code == 400
    assert response.message == f"requested &user.DefaultInfo{{{user}}} without impersonating a user name"


def constrained_token(target: Target, name: str, mode: str, *identities: Object) -> str:
    """The token of a new ServiceAccount, which may impersonate only for SelfSubjectReviews."""
    ensure(target, "/api/v1/namespaces/b/serviceaccounts", name)
    grant(target, f"{ACCOUNT}:b:{name}", rule(f"impersonate-on:{mode}:create", "selfsubjectreviews"), *identities)
    return str(target.post(f"/api/v1/namespaces/b/serviceaccounts/{name}/token", {"spec": {}})["status"]["token"])


@pytest.mark.parametrize(
    ("mode", "resource", "prefix", "groups"),
    [
        ("user-info", "users", "", []),
        ("serviceaccount", "serviceaccounts", f"{ACCOUNT}:a:", ["system:serviceaccounts", "system:serviceaccounts:a"]),
        ("arbitrary-node", "nodes", "system:node:", ["system:nodes"]),
    ],
)
def test_constrained_impersonation_needs_the_identity_and_the_request(
    shared: Target, mode: str, resource: str, prefix: str, groups: list[str]
) -> None:
    identity = rule(f"impersonate:{mode}", resource, apiGroups=["authentication.k8s.io"], resourceNames=["ann"])
    token, user = constrained_token(shared, mode, mode, identity), f"{prefix}ann"
    assert who_am_i(shared, token, User=user).json()["status"]["userInfo"]["groups"] == [*groups, AUTHENTICATED]
    assert f'cannot impersonate:{mode} resource "{resource}"' in who_am_i(shared, token, User=f"{prefix}bob").message
    for header in ("Group", "Uid", "Extra-a.example%2fb"):
        assert who_am_i(shared, token, User=user, **{header: "ann"}).code == 403
    other_request = shared.http("GET", "/api", headers={"Impersonate-User": user}, token=token)
    assert other_request.message.endswith(f'cannot impersonate-on:{mode}:get path "/api"')
    series = f'apiserver_impersonation_attempts_total{{decision="allowed",mode="{mode}"}}'
    assert series.encode() in shared.http("GET", "/metrics").body


@pytest.mark.parametrize(
    ("header", "value", "error"),
    [
        ("Group", "staff", ""),
        ("Extra-a.example%2fb", "c", ""),
        ("Group", "system:masters", "impersonating the system:masters group is not allowed"),
        ("Group", "", "impersonating the empty string group is not allowed"),
        ("Extra-scopes", "c", 'not allowed: extra.key: Invalid value: "scopes": must be a domain-prefixed path'),
        ("Extra-a.example%2f%42", "c", 'non-lowercase key in extra is not allowed: "a.example/B"'),
        ("Extra-a.example%2fb", "", "impersonating the empty string value in extra is not allowed"),
        ("User", NODE, "cannot impersonate-on:arbitrary-node:create"),
        ("User", f"{ACCOUNT}:a:mine", "cannot impersonate-on:serviceaccount:create"),
    ],
)
def test_the_permission_for_all_users_has_exceptions(shared: Target, header: str, value: str, error: str) -> None:
    token = constrained_token(shared, "any-user", "user-info", rule("impersonate:user-info", "*"))
    response = who_am_i(shared, token, **{"User": "ann", header: value})
    assert response.code == (403 if error else 201)
    assert error in response.json().get("message", "")


def test_constrained_impersonation_excludes_the_groups_of_masters(shared: Target) -> None:
    token = constrained_token(shared, "any-user", "user-info", rule("impersonate:user-info", "*"))
    code = who_am_i(shared, token, User="ann", Group="system:bootstrappers:knarr:masters").code
    assert code == (201 if shared.foreign else 403)  # the group means nothing to Kubernetes


def test_a_pod_impersonates_only_its_own_node(shared: Target) -> None:
    rules = rule("impersonate:associated-node", "nodes"), rule("impersonate-on:associated-node:create", "*")
    grant(shared, f"{ACCOUNT}:a:mine", *rules)
    token = pod_token(shared)
    assert who_am_i(shared, token, User=NODE).json()["status"]["userInfo"]["groups"] == ["system:nodes", AUTHENTICATED]
    assert who_am_i(shared, token, User="system:node:other").code == 403
    unbound = shared.post("/api/v1/namespaces/a/serviceaccounts/mine/token", {"spec": {}})["status"]["token"]
    assert who_am_i(shared, unbound, User=NODE).code == 403
