"""Sets the condition of FlowSchemas that tells whether their priority level exists. A schema without its level is
ignored.

Source: kubernetes `apiserver/pkg/util/flowcontrol/apf_controller.go`.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, NamedTuple

from knarr.client.resources import FLOW_SCHEMAS, PRIORITY_LEVEL_CONFIGURATIONS
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import condition, split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.kits.text.timestamps import format_time


class FlowSchema(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    level: Annotated[str | None, "spec.priorityLevelConfiguration.name"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


class Level(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """The key is the `/name` of a FlowSchema."""
    plan = Plan()
    schema = views[FlowSchema].get(*split(key))
    if schema is None:
        return plan
    there = views[Level].get("", schema.level or "") is not None
    which = f'This FlowSchema references the PriorityLevelConfiguration object named "{schema.level}"'
    said = {
        "type": "Dangling",
        "status": "False" if there else "True",
        "reason": "Found" if there else "NotFound",
        "message": f"{which} and it exists" if there else f"{which} but there is no such object",
    }
    current = condition(schema.conditions or [], "Dangling") or {}
    if {field: current.get(field) for field in said} == said:
        return plan
    same = current.get("status") == said["status"]
    since = current.get("lastTransitionTime") if same else None
    others = [each for each in schema.conditions or [] if each.get("type") != "Dangling"]
    body = {"status": {"conditions": [*others, {**said, "lastTransitionTime": since or format_time(now)}]}}
    write = Write(
        "patch",
        FLOW_SCHEMAS,
        "",
        schema.name,
        body,
        "status",
        uid=schema.uid,
        revision=schema.revision,
        missing_ok=True,
    )
    plan.writes.append(write)
    return plan


CONTROLLER = Controller(
    name="flow-schema",
    account="flow-schema-controller",
    watches=(
        Watch(FLOW_SCHEMAS, FlowSchema, (Itself(),)),
        Watch(PRIORITY_LEVEL_CONFIGURATIONS, Level, (Every(FlowSchema),)),
    ),
    writes=(Writes(FLOW_SCHEMAS, ("patch",), "status", ("status",)),),
    reconcile=reconcile,
)
