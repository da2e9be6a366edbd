"""`get --watch`: prints objects, and then every change.

Source: kubectl `pkg/cmd/get/get.go`, watch.
"""

import sys
from collections.abc import Callable, Iterator, Sequence

from knarr.client.errors import NotFound
from knarr.codec import json_dumps
from knarr.kits.text.gofmt import sort_keys
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flags
from knarr.kubectl.printers.output import items_of
from knarr.kubectl.printers.table import TablePrinter, as_table
from knarr.kubectl.resource.builder import list_pages, selector_params, with_type_meta
from knarr.kubectl.session import JSON, TABLE, Object, Place, Session

#: Prints an object or a table. event: ADDED, MODIFIED or DELETED, or "" to print no event type.
EventPrinter = Callable[[Object, str], None]


def print_and_watch(
    session: Session, flags: Flags, targets: Sequence[Place], printer: Callable[[Object], None] | None
) -> None:
    """Print objects until the server ends the watch. Without a `printer`, print tables."""
    if flags.sort_by:
        ignored = "--watch-only requested, --sort-by will be ignored"
        if flags.watch:
            ignored = "--watch requested, --sort-by will be ignored for watch events received"
        session.warn(f"warning: {ignored}")
    if len({target.served for target in targets}) > 1:
        raise CommandError("you may only specify a single resource type")
    accept = TABLE if printer is None and flags.server_print else JSON
    try:
        found = [(target, page) for target in targets for page in _fetch_current(session, target, accept)]
    except NotFound:
        if flags.ignore_not_found:
            return
        raise
    show = _event_printer(session, printer) if printer else _table_printer(session, targets[0])
    event = "ADDED" if flags.output_watch_events else ""
    for target, page in found:
        if printer is None:
            show(page | {"rows": []} if flags.watch_only else page, event)
        elif not flags.watch_only:
            for item in items_of(page):
                show(item if target.name else with_type_meta(item, page), event)
    sys.stdout.flush()
    if len(targets) > 1:
        raise CommandError(
            "watch is only supported on individual resources and resource collections - "
            f"{len(found)} resources were found"
        )
    target, last = found[-1]
    for at, (kind, item) in enumerate(_watch_changes(session, target, last, accept)):
        if target.name and not at:  # the watch of one object begins with its current state
            if printer is None:
                show(item | {"rows": []}, "")
            continue
        show(item, kind if flags.output_watch_events else "")
        sys.stdout.flush()


def _fetch_current(session: Session, target: Place, accept: str) -> Iterator[Object]:
    if target.name:
        yield session.get(target.path(), accept=accept)
    else:
        yield from list_pages(session, target, session.flags, accept=accept)


def _watch_changes(session: Session, target: Place, last: Object, accept: str) -> Iterator[tuple[str, Object]]:
    """Watch for the changes that follow the list response `last`."""
    query = selector_params(session.flags) | {"resourceVersion": last["metadata"]["resourceVersion"]}
    if target.name:
        query = {"resourceVersion": "0", "fieldSelector": f"metadata.name={target.name}"}
    return session.changes(Place(target.served, target.namespace).path(), query, accept=accept)


def _table_printer(session: Session, target: Place) -> EventPrinter:
    rows = TablePrinter(session, target, with_kind=session.flags.show_kind)
    return lambda table, event: session.say(rows.text(as_table(table), event), end="")


def _event_printer(session: Session, printer: Callable[[Object], None]) -> EventPrinter:
    """Build the printer for watch events. In JSON, each event is one line. Other formats print it like an object."""
    output = session.flags.output

    def show(item: Object, event: str) -> None:
        if not event or output == "name":
            printer(item)
        elif output == "json":
            session.write(json_dumps({"type": event, "object": sort_keys(item)}).decode() + "\n")
        else:
            printer({"type": event, "object": item})

    return show
