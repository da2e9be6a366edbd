"""Event: something that happened to an object. Events of events.k8s.io are stored in this form too."""

from dataclasses import replace

from knarr.declare import NAME, Column, Kind, Selectable
from knarr.declare.rules import native

# The native rule accepts any URL path segment as a name. It also checks the namespace, and applies the events.k8s.io
# rules to new events.
RULES = (native("event"),)

_REFERENCE_FIELDS = ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
SELECTABLE = (
    *(Selectable(f"involvedObject.{field}") for field in _REFERENCE_FIELDS),
    Selectable("reason"),
    Selectable("reportingComponent"),
    Selectable("source", paths=("source.component", "reportingComponent")),
    Selectable("type"),
)

KIND = Kind(
    group="",
    version="v1",
    kind="Event",
    create=RULES,
    update=RULES,
    selectable=SELECTABLE,
    create_on_update=True,
    lifetime_seconds=3600,
    dependents="none",
    columns=(
        Column("Last Seen", of="lastTimestamp", cell="event.lastSeen"),
        Column("Type", path="type"),
        Column("Reason", path="reason"),
        Column("Object", of="involvedObject", cell="event.object"),
        Column("Subobject", path="involvedObject.fieldPath", priority=1),
        Column("Source", of="source", cell="event.source", priority=1),
        Column("Message", of="message", cell="event.message"),
        Column("First Seen", of="firstTimestamp", cell="event.firstSeen", priority=1),
        Column("Count", of="count", cell="event.count", priority=1),
        replace(NAME, priority=1),
    ),
)
