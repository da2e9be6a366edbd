"""Goal: an upgrade breaks no CEL rule. Stored ones stay writable, and none is stored that an older master cannot
compile. Method: a server whose store is kept at feature level 5."""

from collections.abc import Iterator

import pytest
from knarr import Cluster
from knarr.errors import Invalid

from tests.unit.apiserver.test_feature_level import mixed_cluster, server_of

RESOURCE = "apiextensions.k8s.io", "v1", "customresourcedefinitions"


def definition(rule: str) -> dict:
    names = {"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [{"rule": rule}]}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"names": names}}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": "a.example", "scope": "Cluster", "names": {"plural": "oars", "kind": "Oar"}, "versions": versions}
    return {"metadata": {"name": "oars.a.example"}, "spec": spec}


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with mixed_cluster(tmp_path_factory.mktemp("mixed"), ()) as cluster:
        yield cluster


def test_list_extensions_wait_for_all_masters(mixed: Cluster) -> None:
    local = server_of(mixed).local
    with pytest.raises(Invalid, match=r"validations\[0\].rule: Forbidden: .* until all masters have been upgraded"):
        local.request("create", *RESOURCE, body=definition("self.reverse() != []"))
    assert local.request("create", *RESOURCE, body=definition("self != []"))["metadata"]["uid"]


def test_a_stored_rule_may_exceed_the_estimated_cost(mixed: Cluster) -> None:
    machinery = server_of(mixed).machinery
    stored, changed = (machinery.default(*RESOURCE, definition(f"self.all(n, matches(n, '{c}'))")) for c in "ab")
    for each in (stored, changed):
        each["metadata"]["resourceVersion"] = "1"
    assert machinery.validate_update(*RESOURCE, stored, stored) == []
    assert "exceeds budget" in machinery.validate_update(*RESOURCE, changed, stored)[0]["message"]
