"""Goal: an upgrade breaks no CEL rule: stored ones stay writable. Method: a real server validates updates."""

from knarr import Cluster

from tests.unit.apiserver.test_feature_level import server_of

RESOURCE = "apiextensions.k8s.io", "v1", "customresourcedefinitions"


def definition(rule: str) -> dict:
    names = {"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [{"rule": rule}]}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"names": names}}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": "a.example", "scope": "Cluster", "names": {"plural": "oars", "kind": "Oar"}, "versions": versions}
    return {"metadata": {"name": "oars.a.example"}, "spec": spec}


def test_a_stored_rule_may_exceed_the_estimated_cost() -> None:
    with Cluster(controllers=()) as cluster:
        machinery = server_of(cluster).machinery
        stored, changed = (machinery.default(*RESOURCE, definition(f"self.all(n, matches(n, '{c}'))")) for c in "ab")
        for each in (stored, changed):
            each["metadata"]["resourceVersion"] = "1"
        assert machinery.validate_update(*RESOURCE, stored, stored) == []
        assert "exceeds budget" in machinery.validate_update(*RESOURCE, changed, stored)[0]["message"]
