"""Reports in a condition of each FlowSchema whether the schema's priority level exists. Flow control ignores a schema
whose level is missing.

Source: kubernetes `apiserver/pkg/util/flowcontrol/apf_controller.go`.
"""

from datetime import datetime
from typing import Annotated, Any

from knarr.client.resources import FLOW_SCHEMAS, PRIORITY_LEVEL_CONFIGURATIONS
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time


class FlowSchema(ObjectRow):
    level: Annotated[str | None, "spec.priorityLevelConfiguration.name"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Report whether a FlowSchema's priority level exists. The key is the schema's `/name`."""
    plan = Plan()
    schema = views[FlowSchema].get(*split(key))
    if schema is None:
        return plan
    exists = views[Identity].get("", schema.level or "") is not None
    which = f'This FlowSchema references the PriorityLevelConfiguration object named "{schema.level}"'
    desired = {
        "type": "Dangling",
        "status": "False" if exists else "True",
        "reason": "Found" if exists else "NotFound",
        "message": f"{which} and it exists" if exists else f"{which} but there is no such object",
    }
    current = find_condition(schema.conditions or [], "Dangling") or {}
    if {field: current.get(field) for field in desired} == desired:
        return plan
    same = current.get("status") == desired["status"]
    since = current.get("lastTransitionTime") if same else None
    others = [each for each in schema.conditions or [] if each.get("type") != "Dangling"]
    body = {"status": {"conditions": [*others, {**desired, "lastTransitionTime": since or format_time(now)}]}}
    plan.writes.append(patch_status(FLOW_SCHEMAS, schema, body, revision=schema.revision, missing_ok=True))
    return plan


CONTROLLER = Controller(
    name="flow-schema",
    account="flow-schema-controller",
    watches=(
        Watch(FLOW_SCHEMAS, FlowSchema, (Itself(),)),
        Watch(PRIORITY_LEVEL_CONFIGURATIONS, Identity, (Every(FlowSchema),)),
    ),
    writes=(Writes(FLOW_SCHEMAS, ("patch",), "status", ("status",)),),
    reconcile=reconcile,
)
