"""Goal: a small request cannot make the server build something huge. Method: requests beyond the limits of
docs/limits.md get a short, clear response."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.testing.cluster import Cluster
from targets import Target

sys.path.insert(0, str(Path(__file__).parent))

from teams import ANONYMOUS, CONTAINER, RBAC, ensure, named, rule, send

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
