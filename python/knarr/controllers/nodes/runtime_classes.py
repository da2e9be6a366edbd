"""Creates a RuntimeClass for each known runtime that a node has. It never changes or deletes a class."""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import NODES, RUNTIME_CLASSES
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByField
from knarr.conventions.runtime_handlers import CLASSES, LABEL_PREFIX

RECREATE_SECONDS: Final = 300.0
"""A deleted class stays away this long, so that a user or a chart can create its own."""
_PATHS: Final = {name: f"metadata.labels['{LABEL_PREFIX}{handler}']" for name, handler in CLASSES.items()}


class Node(ObjectRow):
    crun: Annotated[str | None, _PATHS["crun"]]
    gvisor: Annotated[str | None, _PATHS["gvisor"]]
    kata: Annotated[str | None, _PATHS["kata"]]
    nvidia: Annotated[str | None, _PATHS["nvidia"]]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Create the missing classes, whatever the key is."""
    plan, waits = Plan(), []
    missing_since: dict[str, datetime | None] = views.memory  # Has entries only for classes that have existed.
    for name, handler in CLASSES.items():
        if views[Identity].get("", name) is not None:
            missing_since[name] = None
            continue
        if name in missing_since:
            missing_since[name] = since = missing_since[name] or now
            if (left := RECREATE_SECONDS - (now - since).total_seconds()) > 0:
                waits.append(left)
                continue
        if any(map(views[Node].field_values(_PATHS[name]).get, ("true", "false"))):
            body = {
                "apiVersion": RUNTIME_CLASSES.api_version,
                "kind": RUNTIME_CLASSES.kind,
                "metadata": {"name": name},
                "handler": handler,
                "scheduling": {"nodeSelector": {LABEL_PREFIX + handler: "true"}},
            }
            plan.writes.append(Write("create", RUNTIME_CLASSES, body=body, exists_ok=True))
    plan.requeue_after = min(waits, default=None)
    return plan


CONTROLLER = Controller(
    name="runtime-class",
    account="runtime-class-controller",
    watches=(
        # The reconcile key is the value of a runtime label, so all nodes share the two keys `/true` and `/false`.
        Watch(NODES, Node, tuple(map(NamedByField, _PATHS.values())), indexes=tuple(_PATHS.values())),
        Watch(RUNTIME_CLASSES, Identity, (Itself(),)),
    ),
    writes=(Writes(RUNTIME_CLASSES, ("create",)),),
    reconcile=reconcile,
    workers=1,
)
