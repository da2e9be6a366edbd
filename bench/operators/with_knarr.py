"""An operator that copies each Widget's spec.size to its status."""

from datetime import datetime
from typing import Annotated, NamedTuple

from knarr.operators import Controller, Itself, Plan, Resource, Views, Watch, Write, Writes, run

WIDGETS = Resource("example.com", "v1", "widgets", "Widget")
WORKERS = 100  # kopf has no limit


class Widget(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    size: Annotated[int | None, "spec.size"]
    observed: Annotated[int | None, "status.size"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    widget = views[Widget].get(*key.split("/"))
    if widget is None or widget.observed == widget.size:
        return Plan()
    status = {"status": {"size": widget.size}}
    return Plan([Write("patch", WIDGETS, widget.namespace, widget.name, status, "status", uid=widget.uid)])


OPERATOR = Controller(
    name="widgets",
    account="widgets",
    watches=(Watch(WIDGETS, Widget, (Itself(),)),),
    writes=(Writes(WIDGETS, ("patch",), "status"),),
    reconcile=reconcile,
    workers=WORKERS,
)

if __name__ == "__main__":
    run(OPERATOR)
