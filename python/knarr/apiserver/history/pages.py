"""Reads one page of the changes that a user may see, and encodes it."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import itemgetter
from typing import Final

from knarr import codec
from knarr.apiserver.history.access import READ_HISTORY, Access, Right
from knarr.apiserver.history.query import LIMIT_DEFAULT, Query
from knarr.apiserver.history.secrets import SECRETS, hide_values
from knarr.errors import StatusError
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_micro_time
lazy from knarr import _core

PAGE_BYTES_MAX: Final = 8 << 20
SCAN_SECONDS_MAX: Final = 1.0  # After this time, the scan stops and returns a short page.
_STATES: Final = ("before", "after")
_COPIED: Final = (
    *("revision", "entry", "user", "program", "command", "verb", "subresource", "class", "operation"),
    *("group", "kind", "namespace", "name", "valuesLost", "recreates"),
)


@dataclass(slots=True)
class Page:
    changes: list[Object] = field(default_factory=list)  # The changes, as the core gives them.
    next: int = 0
    hidden: bool = False


def read_page(
    history: _core.History, access: Access, query: Query, clock: Callable[[], float] = time.monotonic
) -> Page:
    """Read one page of the matching changes that the user may see. Raises StatusError (400, 403)."""
    page = _scan(history, access, _narrowed(access, query), clock)
    if query.resource and query.home is not None and not (page.changes or page.next or query.before):
        # Check the permission only if the scan found nothing, because the user may have access to only some objects.
        access.require(query.home, Right("get", query.group, query.resource, query.name))
    return page


def _narrowed(access: Access, query: Query) -> Query:
    """Narrow the query to the changes that the user may see. Raises StatusError (403) if the user may see none."""
    if query.home is not None:
        return replace(query, after=max(query.after, access.require(query.home) - 1))
    if access.is_allowed(READ_HISTORY, ""):
        return query
    firsts = access.open_namespaces()
    if not firsts:
        raise access.denial(READ_HISTORY, "")
    query = replace(query, after=max(query.after, min(firsts.values()) - 1))
    return replace(query, namespace=next(iter(firsts))) if len(firsts) == 1 and query.namespace is None else query


def _scan(history: _core.History, access: Access, query: Query, clock: Callable[[], float]) -> Page:
    """Scan the changes. Those that the user may not read are skipped, so that `next` does not reveal them."""
    page, size, before = Page(), 0, query.before
    deadline = clock() + SCAN_SECONDS_MAX
    while True:
        found, before = _read(history, query, before)
        for revision, changes in groupby(found, key=itemgetter("revision")):
            for change in changes:
                if access.may_read(change):
                    page.changes.append(change)
                    size += sum(len(change[state] or b"") for state in _STATES)
                elif query.entry and access.may_know_of(change):
                    page.hidden = True
            if len(page.changes) >= query.limit or size >= PAGE_BYTES_MAX:
                return replace(page, next=revision)
        if not before or clock() > deadline:
            return replace(page, next=before)


def _read(history: _core.History, query: Query, before: int) -> tuple[list[Object], int]:
    try:
        return history.changes(
            group=query.group,
            plural=query.resource,
            namespace=query.namespace,
            name=query.name,
            entry=query.entry,
            user=query.user,
            label_selector=query.label_selector,
            include=query.include,
            after=query.after,
            before=before,
            since=query.since,
            until=query.until,
            limit=query.limit if before == query.before else max(query.limit, LIMIT_DEFAULT),
        )
    except ValueError as error:
        raise StatusError.bad_request(str(error)) from None


def encode_page(page: Page, coverage: Object, shows_secrets: bool) -> bytes:
    """The response as JSON. The objects are spliced in as the core has encoded them."""
    head = codec.json_dumps({"next": page.next, "hidden": page.hidden, **coverage})
    parts = [head.removesuffix(b"}"), b',"changes":[']
    for index, change in enumerate(page.changes):
        parts += (b"," if index else b"", *_encode_change(change, shows_secrets))
    return b"".join((*parts, b"]}\n"))


def _encode_change(change: Object, shows_secrets: bool) -> Iterator[bytes]:
    before, after = (change[state] or b"null" for state in _STATES)
    if (change["group"], change["plural"]) == SECRETS and not shows_secrets:
        old, new = codec.json_loads(before), codec.json_loads(after)
        hide_values(old, new)
        before, after = codec.json_dumps(old), codec.json_dumps(new)
    head = {key: change[key] for key in _COPIED}
    head |= {"resource": change["plural"], "time": format_micro_time(change["time"])}
    yield from (codec.json_dumps(head).removesuffix(b"}"), b',"before":', before, b',"after":', after, b"}")
