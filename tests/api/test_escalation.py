"""Goal: users cannot grant permissions that they do not have. Method: a user who may write roles in one namespace
tries to."""

import pytest

from tests.api.teams import RBAC, Object, ensure, named, rule, send
from tests.support.clusters import Cluster
from tests.support.polling import eventually
from tests.support.targets import Target

NAMESPACE = "escalation"
ROLES, BINDINGS = f"{RBAC}/namespaces/a/roles", f"{RBAC}/namespaces/a/rolebindings"
HELD = [
    rule("create update patch", "roles rolebindings"),
    rule("get", "pods */scale"),
    rule("get", "secrets", resourceNames=["mine"]),
]


@pytest.fixture(scope="module")
def authors(shared: Target) -> Target:
    """The user `author` has the rules HELD in the namespace `a`."""
    ensure(shared, ROLES, "author", rules=HELD)
    ensure(shared, ROLES, "edited", rules=[rule("get", "pods")])
    ensure(shared, BINDINGS, "author", **binding("Role", "author", "author"))
    eventually(lambda: send(shared, "author", "GET /api/v1/namespaces/a/pods/mine").code == 200)
    return shared


def binding(kind: str, role: str, user: str = "ann") -> Object:
    return {"roleRef": {"kind": kind, "name": role}, "subjects": [{"kind": "User", "name": user}]}


@pytest.mark.parametrize(
    ("granted", "allowed"),
    [
        (rule("get", "pods"), True),
        (rule("get", "deployments/scale"), True),
        (rule("get", "secrets", resourceNames=["mine"]), True),
        (rule("get", "secrets"), False),
        (rule("get", "secrets", resourceNames=["mine", "other"]), False),
        (rule("get", "pods/log"), False),
        (rule("get", "*"), False),
        (rule("*", "pods"), False),
        (rule("escalate", "roles"), False),
    ],
)
def test_every_way_to_write_a_role_is_checked(authors: Target, granted: Object, allowed: bool) -> None:
    def role(name: str) -> Object:
        return named(name, apiVersion="rbac.authorization.k8s.io/v1", kind="Role", rules=[granted])

    for request, body, patch in (
        (f"POST {ROLES}", role("new"), ""),
        (f"PUT {ROLES}/new", role("new"), ""),
        (f"PUT {ROLES}/edited", role("edited") | {"metadata": {"name": "edited", "labels": {"a": "b"}}}, ""),
        (f"PATCH {ROLES}/edited", {"rules": [granted]}, "merge-patch+json"),
        (f"PATCH {ROLES}/edited", {"rules": [granted]}, "strategic-merge-patch+json"),
        (f"PATCH {ROLES}/edited", [{"op": "add", "path": "/rules/-", "value": granted}], "json-patch+json"),
        (f"PATCH {ROLES}/edited?fieldManager=m&force=true", role("edited"), "apply-patch+yaml"),
        (f"PATCH {ROLES}/new?fieldManager=m", role("new"), "apply-patch+yaml"),
    ):
        response = send(authors, "author", request, body, patch and f"application/{patch}")
        assert response.code in ((200, 201) if allowed else (403,)), (request, patch, response.body)


@pytest.mark.parametrize(
    ("kind", "role", "code"),
    [
        ("Role", "edited", 201),
        ("ClusterRole", "team-admin", 403),
        ("Role", "absent", 404),
        ("ClusterRole", "edited", 404),
    ],
)
def test_every_way_to_create_a_binding_is_checked(authors: Target, kind: str, role: str, code: int) -> None:
    body = named("new", apiVersion="rbac.authorization.k8s.io/v1", kind="RoleBinding", **binding(kind, role))
    for request, content_type in (
        (f"POST {BINDINGS}", ""),
        (f"PUT {BINDINGS}/new", ""),
        (f"PATCH {BINDINGS}/new?fieldManager=m", "application/apply-patch+yaml"),
    ):
        assert send(authors, "author", request, body, content_type).code == code, request


def test_a_role_is_granted_only_by_who_holds_it(hollow: Cluster) -> None:
    ok, within = hollow.ok, ("-n", NAMESPACE)
    ok("create", "namespace", NAMESPACE)
    rules = ("--verb=get,list,create,update,patch", "--resource=roles,rolebindings")
    ok("create", "role", "role-writer", *rules, *within)
    ok("create", "rolebinding", "role-writer", "--role=role-writer", "--user=bob", *within)
    bob = ("--as=bob", *within)

    said = hollow.fails("create", "role", "reader", "--verb=get", "--resource=pods", *bob)
    assert 'roles.rbac.authorization.k8s.io "reader" is forbidden: user "bob" (groups=["system:authenticated"])' in said
    assert "is attempting to grant RBAC permissions not currently held:" in said
    assert '{APIGroups:[""], Resources:["pods"], Verbs:["get"]}' in said

    ok("create", "role", "reader", "--verb=get", "--resource=pods", *within)
    said = hollow.fails("create", "rolebinding", "mine", "--role=reader", "--user=bob", *bob)
    assert "is attempting to grant RBAC permissions not currently held" in said
    said = hollow.fails("create", "rolebinding", "all", "--clusterrole=cluster-admin", "--user=bob", *bob)
    assert "is attempting to grant RBAC permissions not currently held" in said

    ok("create", "rolebinding", "reader-bob", "--role=reader", "--user=bob", *within)
    ok("create", "rolebinding", "reader-ann", "--role=reader", "--user=ann", *bob)
    patch = '[{"op":"add","path":"/rules/0/verbs/-","value":"delete"}]'
    assert "not currently held" in hollow.fails("patch", "role", "reader", "--type=json", "-p", patch, *bob)
    ok("label", "role", "reader", "seen=yes", *bob)
