"""The object that is described, and what else the server knows about it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from knarr.client.errors import ApiError
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import age, annotation_lines, label_lines
from knarr.kubectl.printers.pdqsort import pdqsorted
from knarr.kubectl.session import Object, Session


@dataclass(frozen=True, slots=True)
class Subject:
    """The object to describe."""

    session: Session
    item: Object
    chunk: int  # how many objects to request at once

    @property
    def meta(self) -> Object:
        found: Object = self.item["metadata"]
        return found

    @property
    def spec(self) -> Object:
        return self.item.get("spec") or {}

    @property
    def status(self) -> Object:
        return self.item.get("status") or {}

    @property
    def name(self) -> str:
        found: str = self.meta["name"]
        return found

    @property
    def namespace(self) -> str:
        """The namespace, or "" for a cluster-scoped object."""
        return self.meta.get("namespace") or ""

    def search(self, plural: str, api: str = "/api/v1", **query: str) -> list[Object]:
        """Objects of the same namespace. query: labelSelector, fieldSelector. Raises ApiError."""
        area = f"/namespaces/{self.namespace}" if self.namespace else ""
        query["limit"] = str(self.chunk or "")
        found: list[Object] = []
        while True:
            page = self.session.get(f"{api}{area}/{plural}", query)
            found += page.get("items") or []
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return found


def events(subject: Subject) -> list[Object]:
    """Find the object's Events."""
    return events_about(subject, kind=subject.item["kind"], uid=subject.meta.get("uid", ""))


def events_about(subject: Subject, **involved: str) -> list[Object]:
    """Find an object's events. involved: fields of involvedObject, besides name and namespace. "" stands for any
    value."""
    fields = {"name": subject.name, "namespace": subject.namespace} | {
        key: text for key, text in involved.items() if text
    }
    query = ",".join(f"involvedObject.{key}={text}" for key, text in fields.items())
    try:
        return subject.search("events", fieldSelector=query)
    except ApiError:  # whoever may not read events still gets the rest
        return []


def write_names(subject: Subject, text: Text) -> None:
    text.field("Name", subject.name)
    text.field("Namespace", subject.namespace)


def write_labels(subject: Subject, text: Text) -> None:
    text.field("Labels", *label_lines(subject.meta.get("labels")))
    text.field("Annotations", *annotation_lines(subject.meta.get("annotations")))


def write_events(text: Text, found: Sequence[Object]) -> None:
    if not found:
        text.field("Events")
        return
    text.reset_alignment()
    inside = text.section("Events")
    inside.row("Type", "Reason", "Age", "From", "Message")
    inside.row("----", "------", "----", "----", "-------")
    for event in pdqsorted(found, lambda a, b: (a.get("lastTimestamp") or "") < (b.get("lastTimestamp") or "")):
        source = (event.get("source") or {}).get("component") or event.get("reportingComponent", "")
        message = event.get("message", "").strip()
        inside.row(event.get("type", ""), event.get("reason", ""), _event_age(event), source, message)


def _event_age(event: Object) -> str:
    """`5s`, or `5s (x3 over 2m)` for an event that happened several times."""
    first = age(event.get("eventTime") or event.get("firstTimestamp"))
    series: dict[str, Any] | None = event.get("series")
    if series:
        return f"{age(series.get('lastObservedTime'))} (x{series.get('count', 0)} over {first})"
    if event.get("count", 0) > 1:
        return f"{age(event.get('lastTimestamp'))} (x{event['count']} over {first})"
    return first
