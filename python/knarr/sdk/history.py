"""History support for `Client`: groups the writes of each call into one entry, and reads the history and past states.

`knarr history` also uses this module to select an object or a kind.
"""

import re
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import wraps
from typing import Any, Final, cast

from knarr.client.command_headers import one_command
from knarr.client.errors import Forbidden, InputError
from knarr.client.http import HttpClient
from knarr.client.moments import Moment, parse_moment, parse_past_moment
from knarr.client.protocol import Resource
from knarr.client.recent_commands import noted_command
from knarr.sdk.arguments import ENTRY_ID, USER_NAME, checked, optional_reference
from knarr.sdk.kinds import ALL, Kinds, Target
from knarr.sdk.selectors import Selector, label_selector
lazy from knarr.client.deletion_causes import DEFINITIONS
lazy from knarr.client.history import Filters, History, read_changes
lazy from knarr.client.history_commands import read_commands
lazy from knarr.client.past import check_past, client_at

_SEARCHED_CHANGES_MAX: Final = 500  # the limit when searching the history for a kind that is no longer served


def one_entry[Method: Callable[..., Awaitable[Any]]](method: Method) -> Method:
    """Decorate a method of `Client`, so that all writes of one call form one entry of the history."""

    @wraps(method)
    async def call(self: Any, /, *arguments: Any, **options: Any) -> Any:
        name = f"{self._manager} {method.__name__}"
        noted = nullcontext() if options.get("dry_run") else noted_command(self._http.connection, name, is_saved=False)
        with noted, one_command(name):
            return await method(self, *arguments, **options)

    return cast("Method", call)


class HistoryReading:
    """The part of `Client` that reads a knarr cluster's history."""

    _http: HttpClient
    _kinds: Kinds

    @checked(target=optional_reference, entry=ENTRY_ID, user=USER_NAME)
    async def history(
        self,
        target: Any = None,
        name: str = "",
        namespace: str | None = None,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        user: str = "",
        labels: Selector = None,
        entry: str = "",
        all: bool = False,
        secrets: bool = False,
        limit: int | None = 20,
    ) -> History:
        """Who changed what: one entry for each command or call, newest first. `gaps` and `stale` flag missing changes.

        target: an object, also a deleted one, or a kind; None: all of the namespace.
        since, until: "2h" (ago), seconds, a timedelta, a time as text or a datetime.
        entry: only the entry with this id, by default in all namespaces.
        all: include the writes of controllers, and status changes.
        secrets: the values of Secrets, instead of "(hidden)".
        limit: the number of entries; None for all.
        Raises HistoryUnavailable if the cluster keeps no history.
        """
        if isinstance(target, str) and re.fullmatch("[0-9a-f]{10}", target):
            raise InputError(f"{target!r} is the id of an entry, not a kind: write entry={target!r}")
        filters = await select_changes(self._http, self._kinds, target, name, namespace, entry=entry, all=all)
        filters |= period(since, until)
        filters |= {"user": user, "label_selector": label_selector(labels), "secrets": bool(secrets)}
        return await read_commands(self._http, limit=int(limit or 0) or None, **filters)

    @asynccontextmanager
    async def _reading(self, at: Moment | None, namespace: str) -> AsyncIterator[HttpClient]:
        """Yield a client that reads the current state, or the state at the time `at`.

        Warns if the server says that the past state is inexact.
        """
        if at is None:
            yield self._http
            return
        time = parse_past_moment("at", at)
        await check_past(self._http, time, namespace or None)
        try:
            yield client_at(self._http, time)
        finally:
            for text in dict.fromkeys(self._http.transport.warnings()):
                # Pass no warning registry, so that Python repeats the warning in later calls.
                warnings.warn_explicit(text, UserWarning, __file__, 0)


def period(since: Moment | None, until: Moment | None, prefix: str = "") -> Filters:
    """The filters of a period. `prefix` stands before the arguments' names in errors. Raises InputError."""
    start = None if since is None else parse_past_moment(f"{prefix}since", since)
    end = None if until is None else parse_moment(f"{prefix}until", until)
    if start and end and start > end:
        raise InputError(f"{prefix}since is after {prefix}until, so the period is empty")
    return {"since": start, "until": end}


async def select_changes(
    http: HttpClient, kinds: Kinds, target: Any, name: str, namespace: str | None, *, entry: str, all: bool
) -> Filters:
    """The filters that select an object or a kind. Without a target, they select a namespace.

    Raises InputError and ApiError.
    """
    if isinstance(target, Target):
        target, namespace, name = target.resource, namespace or target.namespace, target.name
    elif isinstance(target, Mapping):
        metadata = target.get("metadata") or {}
        name = name or metadata.get("name") or ""
        namespace = namespace or metadata.get("namespace")
    elif isinstance(target, str) and "/" in target and not name:
        target, _, name = target.rpartition("/")
        if not target or not name:
            raise InputError(f"write an object as KIND/NAME, such as deployment/web, not {f'{target}/{name}'!r}")
    is_everywhere = namespace == ALL or (bool(entry) and not namespace)
    scope = None if is_everywhere else namespace or kinds.default_namespace
    # Include an object's deletion, even if a controller made it.
    filters: Filters = {"namespace": scope, "name": name, "entry": entry}
    filters["include"] = "all" if all else "lasting" if name else "edits"
    if target is not None:
        resource = await _find_kind(http, kinds, target, filters)
        filters |= {"group": resource.group, "resource": resource.plural}
        if not resource.namespaced:
            filters["namespace"] = ""
    return filters


async def _find_kind(http: HttpClient, kinds: Kinds, kind: Any, filters: Filters) -> Resource:
    try:
        return (await kinds.find(kind)).resource
    except InputError:
        if isinstance(kind, Mapping):
            kind = f"{kind.get('kind')}.{str(kind.get('apiVersion')).partition('/')[0]}"
        if isinstance(kind, str) and (found := await _deleted_kind(http, kind, filters)):
            return found
        raise


async def _deleted_kind(http: HttpClient, word: str, filters: Filters) -> Resource | None:
    """Look for a kind in the history: first among the CRDs, and then among the objects that the user may see."""
    name, _, group = word.lower().partition(".")
    query: Filters = {**DEFINITIONS, "include": "lasting"}
    with suppress(Forbidden):
        for change in await read_changes(http, limit=_SEARCHED_CHANGES_MAX, **query):
            spec = (change.before or change.after or {}).get("spec")
            if spec and group in ("", spec["group"]) and name in _names_in(spec["names"]):
                names = spec["names"]
                return Resource(spec["group"], "", names["plural"], names["kind"], spec["scope"] == "Namespaced")
    with suppress(Forbidden):
        for change in await read_changes(http, limit=_SEARCHED_CHANGES_MAX, **filters):
            if group in ("", change.group) and name in (change.resource, change.kind.lower()):
                return Resource(change.group, "", change.resource, change.kind, bool(change.namespace))
    return None


def _names_in(names: Mapping[str, Any]) -> list[str]:
    return [names["plural"], names["kind"].lower(), names.get("singular", ""), *(names.get("shortNames") or ())]
