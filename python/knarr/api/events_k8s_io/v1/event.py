"""Event in the form of events.k8s.io, a different view of the Events in core v1."""

from dataclasses import replace

from knarr.declare import NAME, Column, Kind, Selectable, Storage
from knarr.declare.rules import native

_REFERENCE_FIELDS = ("kind", "name", "namespace", "uid", "apiVersion", "resourceVersion", "fieldPath")
_RULES = (native("eventStrict"),)

KIND = Kind(
    group="events.k8s.io",
    version="v1",
    kind="Event",
    create=_RULES,
    update=_RULES,
    selectable=(
        Selectable("reason"),
        Selectable("type"),
        *(Selectable(f"regarding.{field}") for field in _REFERENCE_FIELDS),
        Selectable("reportingController"),
    ),
    create_on_update=True,
    dependents="none",
    storage=Storage(
        "",
        "v1",
        "events",
        "Event",
        fields=(
            ("regarding", "involvedObject"),
            ("note", "message"),
            ("reportingController", "reportingComponent"),
            ("deprecatedSource", "source"),
            ("deprecatedFirstTimestamp", "firstTimestamp"),
            ("deprecatedLastTimestamp", "lastTimestamp"),
            ("deprecatedCount", "count"),
        ),
    ),
    columns=(
        Column(
            "Last Seen",
            "The time at which the most recent occurrence of this event was recorded.",
            cell="event.lastSeen",
        ),
        Column("Type", "Type of this event (Normal, Warning), new types could be added in the future", path="type"),
        Column(
            "Reason",
            (
                "This should be a short, machine understandable string that gives the reason for the "
                "transition into the object's current status."
            ),
            path="reason",
        ),
        Column("Object", "The object that this event is about.", cell="event.object"),
        Column("Subobject", of="regarding.fieldPath", path="involvedObject.fieldPath", priority=1),
        Column(
            "Source",
            "The component reporting this event. Should be a short machine understandable string.",
            cell="event.source",
            priority=1,
        ),
        Column("Message", "A human-readable description of the status of this operation.", cell="event.message"),
        Column(
            "First Seen",
            "The time at which the event was first recorded. (Time of server receipt is in TypeMeta.)",
            cell="event.firstSeen",
            priority=1,
        ),
        Column("Count", "The number of times this event has occurred.", cell="event.count", priority=1),
        replace(NAME, priority=1),
    ),
)
