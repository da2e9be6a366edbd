"""kubectl get: prints objects. Without -o, the server makes the table."""

import sys
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.wire import iterate_blocking
from knarr.kits.system.presence import is_dir
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, UsageError, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.past import AT, obeying_at
from knarr.kubectl.printers.output import FORMATS, NO_HEADERS, PRINT, Printer, format_printer
from knarr.kubectl.printers.table import TablePrinter, as_table
from knarr.kubectl.resource.builder import (
    ALL_NAMESPACES,
    FIELD_SELECTOR,
    FILES,
    SELECTOR,
    fetch_one,
    find_places,
    list_pages,
    with_type_meta,
)
from knarr.kubectl.session import JSON, TABLE, Object, Place, Session
lazy from knarr.kubectl.printers.custom_columns import custom_columns_printer
lazy from knarr.kubectl.printers.sorter import sort_objects, sort_rows
lazy from knarr.kubectl.printers.watch import print_and_watch

_FORMATS: Final = tuple(sorted((*FORMATS, "custom-columns", "custom-columns-file", "wide")))
_PAGE: Final = 500

Responses = list[tuple[Place, Object]]


def _get(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.raw:
        return _get_raw(session, line)
    if not line.words and not flags.filename:
        program = session.program
        listing = f'Use "{program} api-resources" for a complete list of supported resources.'
        session.warn(f"You must specify the type of resource to get. {listing}\n")
        raise UsageError(
            f'Required resource not specified.\nUse "{program} explain <resource>" for a detailed description of that '
            f"resource (e.g. {program} explain pods).\nSee '{program} get -h' for help and examples"
        )
    if flags.output_watch_events and not (flags.watch or flags.watch_only):
        raise CommandError("--output-watch-events option can only be used with --watch or --watch-only")
    if flags.show_labels and flags.output not in ("", "wide"):
        raise CommandError(f"--show-labels option cannot be used with {flags.output} printer")
    if flags.label_columns and flags.output.startswith("custom-columns"):
        raise CommandError(f"--label-columns option cannot be used with {flags.output} printer")
    targets = list(find_places(session, line, lists=True))
    if flags.subresource and not all(target.name for target in targets):
        raise CommandError("subresource cannot be used when bulk resources are specified")
    show = _select_printer(session)
    if flags.watch or flags.watch_only:
        print_and_watch(session, flags, targets, show)
    elif show is None:
        _print_tables(session, targets)
    else:
        file = flags.filename[0] if len(flags.filename) == 1 else ""
        one_file = bool(file) and file != "-" and not is_dir(Path(file))
        _print_objects(
            session, targets, show, single=one_file or (len(targets) == 1 and bool(targets[0].name) and not file)
        )


def _select_printer(session: Session) -> Printer | None:
    """The printer for -o, or None to print the server's table."""
    flags = session.flags
    if flags.output in ("", "wide") and not flags.template:
        return None
    if flags.output.startswith("custom-columns"):
        return custom_columns_printer(session, flags.output)
    return format_printer(session, flags.output or "go-template", _FORMATS)


def _get_raw(session: Session, line: Line) -> None:
    flags = line.flags
    if line.words:
        raise CommandError("arguments may not be passed when --raw is specified")
    if flags.watch or flags.watch_only or flags.selector:
        raise CommandError(
            "--raw may not be specified with other flags that filter the server request or alter the output"
        )
    if flags.output:
        raise CommandError("--raw and --output are mutually exclusive")
    if not flags.raw.startswith("/"):
        raise CommandError(f'--raw must be a valid URL path: parse "{flags.raw}": invalid URI for request')
    for chunk in iterate_blocking(session.http.stream(flags.raw, accept="application/json, */*")):
        sys.stdout.buffer.write(chunk)


def _print_tables(session: Session, targets: Sequence[Place]) -> None:
    """Print the server's tables. All are fetched first, because names get a kind prefix if there are several kinds."""
    flags = session.flags
    responses, errors = _fetch_all(session, targets, accept=TABLE if flags.server_print else JSON)
    found = [(target, as_table(response)) for target, response in responses]
    several = len({target.served for target, _ in found}) > 1
    if flags.sort_by:
        for _, table in found:
            sort_rows(table, flags.sort_by)
    printed = False
    for served, tables in groupby(found, key=lambda pair: pair[0].served):
        rows = TablePrinter(session, Place(served), with_kind=several or flags.show_kind)
        if text := rows.aligned(table for _, table in tables):
            session.say(("\n" if printed and not flags.no_headers else "") + text, end="")
            printed = True
    if not printed and not errors and not flags.ignore_not_found:
        local = all(target.served.resource.namespaced for target, _ in found) and not flags.all_namespaces
        session.warn(f"No resources found in {session.namespace} namespace." if local else "No resources found")
    raise_all(errors)


def _fetch_all(session: Session, targets: Sequence[Place], *, accept: str) -> tuple[Responses, list[Exception]]:
    """The server's responses for all targets, one for each page, and the errors."""
    flags = session.flags
    # Sorting needs whole objects (tables carry only metadata by default) and an unpaginated list.
    query = {"includeObject": "Object", "limit": ""} if flags.sort_by else {}
    found: Responses = []
    errors: list[Exception] = []
    for target in targets:
        try:
            if target.name:
                query.pop("limit", None)
                found.append((target, fetch_one(session, target, flags.subresource, query, accept)))
            else:
                found += [(target, page) for page in list_pages(session, target, flags, accept=accept, **query)]
        except ApiError as error:
            if not (flags.ignore_not_found and isinstance(error, NotFound)):
                errors.append(error)
    return found, errors


def _print_objects(session: Session, targets: Sequence[Place], show: Printer, *, single: bool) -> None:
    """Print the targets as a List, or as a bare object if the command line names a `single` one."""
    flags = session.flags
    found, errors = _fetch_all(session, targets, accept=JSON)
    if single and errors:
        raise errors[0]
    items: list[Object] = []
    for target, response in found:
        items += [response] if target.name else [with_type_meta(item, response) for item in response["items"] or []]
    if single and len(items) == 1:
        show(items[0])
    elif items or not flags.ignore_not_found:
        if flags.sort_by:
            sort_objects(items, flags.sort_by)
        show({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": items})
    raise_all(errors)


COMMAND = Command(
    usage="(TYPE [NAME...] | TYPE/NAME... | -f FILE) [-o FORMAT] [flags]",
    help="Print objects. A table shows the most important fields; -o json and -o yaml show everything.",
    run=obeying_at(_get),
    flags=(
        Flag("output", f"The output format: {', '.join(_FORMATS)}.", short="o"),
        *(flag for flag in PRINT if flag.name != "output"),
        *FILES,
        SELECTOR,
        FIELD_SELECTOR,
        ALL_NAMESPACES,
        AT,
        Flag("watch", "Go on with every change.", default=False, short="w"),
        Flag("watch-only", "Print changes only.", default=False),
        Flag("output-watch-events", "Print what happened to an object, too: ADDED, MODIFIED, DELETED.", default=False),
        NO_HEADERS,
        Flag("show-labels", "Add a column with all labels.", default=False),
        Flag("label-columns", "Add columns with these labels.", default=(), short="L", commas=True),
        Flag("show-kind", "Print the kind with each name.", default=False),
        Flag("sort-by", "The field to sort by, as a JSONPath: '{.metadata.name}'."),
        Flag("ignore-not-found", "A missing object is no error.", default=False),
        Flag("chunk-size", "How many objects to request at once. 0: all.", default=_PAGE),
        Flag("subresource", "Print this subresource: status, scale, resize."),
        Flag("server-print", "Use the server's columns. false: only name and age.", default=True),
        Flag("raw", "Print the response to a GET of this path."),
    ),
)
