"""The object to describe, and queries for its events and related objects."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from knarr.client.errors import ApiError
from knarr.client.pages import read_items
from knarr.kits.objects import find_controller
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import annotation_lines, event_age, field_name, format_local_time, label_lines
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

    def controls(self, item: Object) -> bool:
        controller = find_controller(item["metadata"].get("ownerReferences"))
        return controller is not None and controller["uid"] == self.meta["uid"]

    def search(self, plural: str, api: str = "/api/v1", **query: str) -> list[Object]:
        """List objects in the subject's namespace. `query` may hold selectors. Raises ApiError."""
        scope = f"/namespaces/{self.namespace}" if self.namespace else ""
        query["limit"] = str(self.chunk or "")
        return list(read_items(partial(self.session.get, f"{api}{scope}/{plural}"), query))


def find_events(subject: Subject) -> list[Object]:
    return events_about(subject, kind=subject.item["kind"], uid=subject.meta.get("uid", ""))


def events_about(subject: Subject, **involved: str) -> list[Object]:
    """Find Events by the subject's name and namespace, and by those `involved` fields that are not empty."""
    fields = {"name": subject.name, "namespace": subject.namespace} | {
        key: text for key, text in involved.items() if text
    }
    query = ",".join(f"involvedObject.{key}={text}" for key, text in fields.items())
    try:
        return subject.search("events", fieldSelector=query)
    except ApiError:  # without access to Events, describe the object without them
        return []


def write_names(subject: Subject, text: Text) -> None:
    text.field("Name", subject.name)
    text.field("Namespace", subject.namespace)


def write_labels(subject: Subject, text: Text) -> None:
    text.field("Labels", *label_lines(subject.meta.get("labels")))
    text.field("Annotations", *annotation_lines(subject.meta.get("annotations")))


def write_header(subject: Subject, text: Text, *, with_namespace: bool = True) -> None:
    text.field("Name", subject.name)
    if with_namespace:
        text.field("Namespace", subject.namespace)
    write_labels(subject, text)


def write_reference(text: Text, title: str, reference: Object | None) -> None:
    if reference:
        inside = text.section(title)
        if reference.get("apiGroup") is not None:
            inside.field("APIGroup", reference["apiGroup"])
        inside.field("Kind", reference["kind"])
        inside.field("Name", reference["name"])


def write_probed_conditions(subject: Subject, text: Text, probe_title: str) -> None:
    """Write conditions that also record the time of their last check, such as `LastHeartbeatTime`."""
    if not subject.status.get("conditions"):
        return
    inside = text.section("Conditions")
    inside.row("Type", "Status", probe_title, "LastTransitionTime", "Reason", "Message")
    inside.row("----", "------", "-----------------", "------------------", "------", "-------")
    for each in subject.status["conditions"]:
        times = [format_local_time(each.get(name)) for name in (field_name(probe_title), "lastTransitionTime")]
        cells = (each["type"], each["status"], *times, each.get("reason", ""))
        inside.row(*(f"{cell} " for cell in cells), each.get("message", ""))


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
        if part := (event.get("involvedObject") or {}).get("fieldPath"):
            message = f"{part}: {message}"
        inside.row(event.get("type", ""), event.get("reason", ""), event_age(event), source, message)
