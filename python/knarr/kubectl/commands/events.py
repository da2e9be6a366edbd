"""kubectl events"""

import sys
from datetime import datetime

from knarr.kits.text.timestamps import parse_time
from knarr.kubectl.command import Command
from knarr.kubectl.describe.values import event_age
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import NO_HEADERS, PRINT, Printer, format_printer, items_of
from knarr.kubectl.printers.pdqsort import pdqsorted
from knarr.kubectl.printers.tabwriter import Table, escape_controls
from knarr.kubectl.resource.builder import ALL_NAMESPACES, list_pages, with_type_meta
from knarr.kubectl.session import Object, Place, Session

_PAGE = 500


def _events(session: Session, line: Line) -> None:
    flags = line.flags
    if any(name.lower() not in ("normal", "warning") for name in flags.types):
        raise CommandError("valid --types are Normal or Warning")
    selector = _involved_object_selector(session, flags.for_) if flags.for_ else ""
    show = format_printer(session, flags.output, sort=False) if flags.output else _table_printer(session)
    place = Place(session.kind("events.v1"), "" if flags.all_namespaces else session.namespace)
    if flags.watch:
        return _watch(session, place, selector, show)
    found: list[Object] = []
    for page in list_pages(session, place, flags, fieldSelector=selector):
        found += [with_type_meta(each, page) for each in page["items"] or [] if _matches_types(session, each)]
    if not found:
        session.warn(
            "No events found." if flags.all_namespaces else f"No events found in {session.namespace} namespace."
        )
        return
    found = pdqsorted(found, lambda left, right: _event_time(left) < _event_time(right))
    show({"apiVersion": "v1", "kind": "EventList", "metadata": {}, "items": found})


def _involved_object_selector(session: Session, text: str) -> str:
    kind, slash, name = text.partition("/")
    if not slash:
        raise CommandError("--for must be in resource/name form")
    if "/" in name:
        raise CommandError("arguments in resource/name form may not have more than one slash")
    resource = session.kind(kind).resource
    wanted = {"kind": resource.kind, "apiVersion": resource.api_version, "name": name}
    return ",".join(f"involvedObject.{field}={value}" for field, value in wanted.items())


def _watch(session: Session, place: Place, selector: str, show: Printer) -> None:
    """Print existing events, then new ones. A watch without a resourceVersion delivers both."""
    for kind, event in session.changes(place.path(), {"fieldSelector": selector}):
        if kind != "DELETED" and _matches_types(session, event):
            show(event)
            sys.stdout.flush()


def _matches_types(session: Session, event: Object) -> bool:
    types = [name.lower() for name in session.flags.types]
    return not types or event.get("type", "").lower() in types


def _event_time(event: Object) -> datetime:
    text = (event.get("series") or {}).get("lastObservedTime") or event.get("lastTimestamp") or event.get("eventTime")
    return parse_time(text or "0001-01-01T00:00:00Z")


def _table_printer(session: Session) -> Printer:
    flags = session.flags
    table = Table()
    head = ["LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"]
    heads = [] if flags.no_headers else [(["NAMESPACE"] if flags.all_namespaces else []) + head]

    def show(item: Object) -> None:
        rows = [_event_row(event, with_namespace=flags.all_namespaces) for event in items_of(item)]
        session.say(table.lines(heads + rows), end="")
        heads.clear()

    return show


def _event_row(event: Object, *, with_namespace: bool) -> list[str]:
    about = event["involvedObject"]
    subject = f"{about.get('kind', '')}/{about.get('name', '')}"
    cells = [event.get("type", ""), event.get("reason", ""), subject, (event.get("message") or "").strip()]
    row = [event_age(event), *map(escape_controls, cells)]
    return [event["metadata"]["namespace"], *row] if with_namespace else row


COMMAND = Command(
    usage="[--for TYPE/NAME] [--types Normal,Warning] [--watch] [-o FORMAT]",
    help="List events, the latest last.",
    run=_events,
    flags=(
        *PRINT,
        ALL_NAMESPACES,
        Flag("for", "Only events about this object: pod/web."),
        Flag("types", "Only events of these types: Normal, Warning.", default=(), commas=True),
        Flag("watch", "Go on with new events.", default=False, short="w"),
        NO_HEADERS,
        Flag("chunk-size", "How many events to request at once. 0: all.", default=_PAGE),
    ),
)
