"""Goal: a small request cannot make the server build something huge. Method: requests beyond the limits of
docs/reference/limits.md get a short, clear response."""

from collections.abc import Iterator

import pytest
from knarr.testing.cluster import Cluster

from tests.api.teams import ANONYMOUS, CONTAINER, RBAC, Object, ensure, named, rule, send
from tests.support.targets import Answer, Target

CORE = "/api/v1/namespaces/default"
ROLES = f"{RBAC}/namespaces/default/roles"
REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    with Cluster(controllers=()) as cluster:
        target = Target(cluster.kubeconfig, tmp_path_factory.mktemp("limits"))
        ensure(target, ROLES, "author", rules=[rule("get create", "*")])
        binding = {"roleRef": {"kind": "Role", "name": "author"}, "subjects": [{"kind": "User", "name": "author"}]}
        ensure(target, f"{RBAC}/namespaces/default/rolebindings", "author", **binding)
        yield target
        target.close()


def words(count: int) -> list[str]:
    return [f"w{number}" for number in range(count)]


@pytest.mark.parametrize(
    ("level", "levels", "message"),
    [("[" * 200 + "ALIAS" + "]" * 200, 60, "depth"), ("[" + "ALIAS," * 10 + "]", 7, "excessive aliasing")],
    ids=["deep", "wide"],
)
def test_yaml_aliases_are_bounded(server: Target, level: str, levels: int, message: str) -> None:
    lines = ["a0: &a0 x", *(f"a{n}: &a{n} {level.replace('ALIAS', f'*a{n - 1}')}" for n in range(1, levels))]
    response = send(server, "nobody", f"POST {REVIEWS}", "\n".join(lines).encode(), "application/yaml")
    assert response.code == 400 and message in response.message


def test_a_role_is_not_multiplied_out(server: Target) -> None:
    wide = dict.fromkeys(("verbs", "apiGroups", "resources", "resourceNames"), words(60))
    response = send(server, "author", f"POST {ROLES}", named("r", rules=[wide]))
    assert response.code == 403 and "not currently held" in response.message and len(response.body) < 300_000
    held = wide | {"verbs": ["get"]}
    assert send(server, "author", f"POST {ROLES}", named("r", rules=[held])).code == 201
    huge = held | {"apiGroups": words(2000), "resources": words(2000)}
    assert "too many combinations" in send(server, "author", f"POST {ROLES}", named("r", rules=[huge])).message


def test_errors_beyond_the_first_thousand_are_only_counted(server: Target) -> None:
    ports = [{"name": name, "port": 80} for name in words(1501)]
    response = send(server, "", f"POST {CORE}/services", named("s", spec={"ports": ports}))
    assert len(response.json()["details"]["causes"]) == 1000 and response.message.endswith("and 500 more]")


def test_warnings_about_pairs_are_bounded(server: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("http.client._MAXHEADERS", 1000)
    pod = named("p", spec={"containers": [CONTAINER | {"ports": [{"containerPort": 80}] * 1000}]})
    response = send(server, "", f"POST {CORE}/pods", pod)
    assert (response.code, len(response.warnings)) == (201, 256)


def test_moves_of_a_json_patch_are_bounded(server: Target) -> None:
    ensure(server, f"{CORE}/configmaps", "large", data={"a": "x" * 500_000})
    moves = [{"op": "move", "from": "/data/a", "path": "/a"}, {"op": "move", "from": "/a", "path": "/data/a"}]
    for count, code in ((2, 200), (1000, 422)):
        assert (
            send(server, "", f"PATCH {CORE}/configmaps/large", moves * count, "application/json-patch+json").code
            == code
        )


@pytest.mark.parametrize(
    ("request_line", "body", "content_type", "code", "message"),
    [
        (f"POST {CORE}/configmaps", b" " * (3 << 20) + b"{}", "", 413, "limit is 3145728"),
        (f"POST {CORE}/configmaps", b"[" * 100_000, "application/json", 400, "depth"),
        (f"POST {CORE}/configmaps", b"[" * 100_000, "application/yaml", 400, ""),
        (f"PATCH {ROLES}/author", [{}] * 10_001, "application/json-patch+json", 413, "10000"),
    ],
    ids=["body", "JSON nesting", "YAML nesting", "patch operations"],
)
def test_oversized_bodies_are_rejected(
    server: Target, request_line: str, body: object, content_type: str, code: int, message: str
) -> None:
    response = send(server, "", request_line, body, content_type)
    assert response.code == code and message in response.message


def test_an_oversized_object_is_not_stored(server: Target) -> None:
    response = server.http("POST", ROLES, named("oversized", rules=[rule("get", "x" * 1_600_000)]))
    assert response.code >= 400 and "too large" in response.message
    assert server.http("GET", f"{ROLES}/oversized").code == 404


def test_a_long_url_is_rejected(server: Target) -> None:
    assert server.http("GET", f"{CORE}/pods?labelSelector={'a' * 70_000}").code == 414


def test_a_strategic_patch_repeats_an_item_only_so_often(server: Target) -> None:
    ensure(server, f"{CORE}/podtemplates", "t", template={"spec": {"containers": [CONTAINER]}})
    for count, code in ((100, 200), (101, 422)):
        containers = [{"name": "c", "env": [{"name": name}]} for name in words(count)]
        patch = {"template": {"spec": {"containers": containers}}}
        response = send(server, "", f"PATCH {CORE}/podtemplates/t", patch, "application/strategic-merge-patch+json")
        assert response.code == code


def test_a_watch_counts_once_for_each_value_of_its_selector(server: Target) -> None:
    ensure(server, ROLES, "watcher", rules=[rule("watch", "pods")])
    binding = {"roleRef": {"kind": "Role", "name": "watcher"}, "subjects": [{"kind": "User", "name": "watcher"}]}
    ensure(server, f"{RBAC}/namespaces/default/rolebindings", "watcher", **binding)
    response = send(server, "watcher", f"GET {CORE}/pods?watch=1&labelSelector={','.join('a' * 10_001)}")
    assert (response.code, response.headers["retry-after"]) == (429, "1")
    assert "the limit of 10000 watches and streams" in response.message


def create_custom(server: Target, group: str, schema: Object, spec: object) -> Answer:
    """Define a kind with this schema for `spec`, and send an object of it."""
    root = {"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": root}
    names = {"kind": "Thing", "plural": "things"}
    definition = {"group": f"{group}.example", "scope": "Cluster", "names": names, "versions": [version]}
    ensure(
        server, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"things.{group}.example", spec=definition
    )
    thing = named("t", apiVersion=f"{group}.example/v1", kind="Thing", spec=spec)
    return send(server, "", f"POST /apis/{group}.example/v1/things", thing)


def test_defaults_are_not_multiplied_without_bound(server: Target) -> None:
    item = {"type": "object", "properties": {"a": {"type": "string", "default": "x" * 100_000}}}
    schema = {"type": "array", "items": item}
    assert create_custom(server, "defaults", schema, [{}]).json()["spec"] == [{"a": "x" * 100_000}]
    response = create_custom(server, "defaults", schema, [{}] * 1_000)
    assert response.code == 400 and "defaults would add more than 3145728 bytes" in response.message


@pytest.mark.parametrize(
    ("group", "item"),
    [
        ("enumeration", {"type": "string", "enum": words(10_000)}),
        ("rule", {"type": "string", "x-kubernetes-validations": [{"rule": "false", "message": "x" * 100_000}]}),
    ],
)
def test_errors_do_not_repeat_a_schema_without_bound(server: Target, group: str, item: Object) -> None:
    response = create_custom(server, group, {"type": "array", "items": item}, ["x"] * 1_000)
    assert response.code == 422 and len(response.body) < 4 << 20


def test_errors_do_not_repeat_a_long_key(server: Target) -> None:
    texts = {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"}
    response = create_custom(
        server, "keys", {"type": "object", "additionalProperties": texts}, {"k" * 100_000: words(100) * 2}
    )
    assert response.code == 422 and len(response.json()["details"]["causes"]) == 100 and len(response.body) < 1 << 20


@pytest.mark.parametrize("user", [ANONYMOUS, "nobody", ""])
def test_clients_choose_no_metric_labels(server: Target, user: str) -> None:
    for request in (
        "GET /apis/CHOSEN%22%0A/v1/things",
        f"GET {CORE}/pods/p/CHOSEN",
        f"CHOSEN {CORE}/pods",
        "CHOSEN /",
        "CHOSEN /api/v1/watch/pods",
    ):
        assert send(server, user, request).code >= 400
    assert b"CHOSEN" not in server.http("GET", "/metrics", headers={"Accept": "*/*"}).body
