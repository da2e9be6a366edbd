"""Aggregates ClusterRoles: a role with an aggregationRule gets the rules of all ClusterRoles that match its selectors.

Source: kubernetes `pkg/controller/clusterroleaggregation/clusterroleaggregation_controller.go`.
"""

from datetime import datetime
from typing import Annotated, Any

from knarr.client.resources import CLUSTER_ROLES
from knarr.controllers._plans import patch_object
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Every


class ClusterRole(ObjectRow):
    aggregation: Annotated[dict[str, Any] | None, "aggregationRule"]
    rules: Annotated[list[dict[str, Any]] | None, "rules"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the aggregated rules of the ClusterRole with the key `/name`."""
    plan = Plan()
    role = views[ClusterRole].get(*split(key))
    if role is None or not role.aggregation:
        return plan
    rules: list[dict[str, Any]] = []
    for selector in role.aggregation.get("clusterRoleSelectors") or []:
        for other in sorted(views[ClusterRole].selected(selector), key=lambda row: row.name):
            if other.uid == role.uid:
                continue
            rules.extend(rule for rule in other.rules or [] if rule not in rules)
    if rules != (role.rules or []):
        body = {"rules": rules}
        plan.writes.append(patch_object(CLUSTER_ROLES, role, body, revision=role.revision, missing_ok=True))
    return plan


CONTROLLER = Controller(
    name="clusterrole-aggregation",
    account="clusterrole-aggregation-controller",
    watches=(Watch(CLUSTER_ROLES, ClusterRole, (Every(ClusterRole),), labels=True),),
    writes=(Writes(CLUSTER_ROLES, ("patch", "escalate", "get", "list", "update", "watch"), fields=("rules",)),),
    reconcile=reconcile,
)
