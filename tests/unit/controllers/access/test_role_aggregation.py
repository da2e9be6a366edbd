"""Goal: an aggregated ClusterRole has the rules of those it selects. Method: the plans for given views."""

from knarr.client.resources import (
    CLUSTER_ROLES,
)
from knarr.controllers.access import clusterrole_aggregation

from tests.unit.controllers.support import World


def test_an_aggregated_role_follows_those_it_selects() -> None:
    w = World(clusterrole_aggregation.CONTROLLER)
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
    selectors = [{"matchLabels": {"to": "view"}}]
    w.put(CLUSTER_ROLES, {"metadata": {"name": "view"}, "aggregationRule": {"clusterRoleSelectors": selectors}})
    w.settle()
    w.put(CLUSTER_ROLES, {"metadata": {"name": "part", "labels": {"to": "view"}}, "rules": [rule]})
    assert w.settle() == 1
    assert w.of(CLUSTER_ROLES)[0]["rules"] == [rule]
