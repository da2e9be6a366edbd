"""Goal: a custom object keeps its schema's defaults where a write drops fields: the status on creation, and what an
apply no longer sets. Method: one CRD; with TARGET_KUBECONFIG, against kube-apiserver."""

from typing import Any

import pytest

from tests.api.teams import ensure
from tests.support.polling import eventually
from tests.support.targets import Answer, Target

BOATS = "/apis/defaults.example.com/v1/boats"
TYPE = {"apiVersion": "defaults.example.com/v1", "kind": "Boat"}


def struct(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties}


@pytest.fixture(scope="module")
def boats(shared: Target) -> Target:
    name = {"type": "string", "pattern": r"^\p{L}{0,256}$"}
    schema = struct(
        spec=struct(size={"type": "integer", "default": 3}, name=name, tls=struct(key={"type": "string"})),
        status=struct(seen={"type": "integer"}) | {"default": {"seen": -1}},
    )
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}}
    spec = {
        "group": "defaults.example.com",
        "scope": "Cluster",
        "names": {"plural": "boats", "kind": "Boat"},
        "versions": [version | {"schema": {"openAPIV3Schema": schema}}],
    }
    ensure(shared, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "boats.defaults.example.com", spec=spec)
    eventually(lambda: shared.http("GET", BOATS).code == 200)
    return shared


def apply(target: Target, name: str, spec: dict[str, Any]) -> Answer:
    body = TYPE | {"metadata": {"name": name}, "spec": spec}
    headers = {"Content-Type": "application/apply-patch+yaml"}
    return target.http("PATCH", f"{BOATS}/{name}?fieldManager=test", body, headers=headers)


def test_a_new_object_has_the_default_status(boats: Target) -> None:
    created = boats.post(BOATS, TYPE | {"metadata": {"name": "created"}, "status": {"seen": 7}})
    applied = apply(boats, "applied", {}).json()
    for each in (created, applied):
        assert each["status"] == {"seen": -1}
        assert boats.get(f"{BOATS}/{each['metadata']['name']}") == each
        assert each in boats.get(BOATS)["items"]
    again = apply(boats, "applied", {}).json()
    assert (again["status"], again["metadata"]["generation"]) == ({"seen": -1}, 1)


@pytest.mark.parametrize(("name", "before"), [("a", {"name": "Åsa"}), ("b", {"tls": {"key": "x"}})])
def test_applying_an_empty_spec_keeps_its_defaults(boats: Target, name: str, before: dict[str, Any]) -> None:
    assert apply(boats, name, before).code == 201
    assert apply(boats, name, {}).json()["spec"] == {"size": 3}


def test_applying_an_empty_field_empties_it(boats: Target) -> None:
    assert apply(boats, "c", {"name": "x", "tls": {"key": "x"}}).code == 201
    response = apply(boats, "c", {"name": "x", "tls": {}})
    if boats.foreign:
        assert response.code == 422 and b"spec.tls in body must be of type object" in response.body
    else:
        assert response.json()["spec"] == {"name": "x", "size": 3, "tls": {}}
