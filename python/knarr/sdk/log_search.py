"""`Client.search_logs`."""

import time
import warnings
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from knarr.client.errors import ApiError, InputError
from knarr.client.http import HttpClient
from knarr.client.log_search import LogLine, LogNotice, Moment, pod_or_workload, search, to_unix_nanoseconds
from knarr.client.outages import Outage, is_outage
from knarr.logs.cursor import STREAM_FIELDS, Cursor
from knarr.logs.query import LogQuery
from knarr.sdk.arguments import NODE_NAME, checked, optional_reference
from knarr.sdk.kinds import ALL, Kinds
from knarr.sdk.selectors import label_selector


class LogSearch:
    """The part of `Client` that searches stored logs. It works only with a knarr cluster."""

    _http: HttpClient
    _kinds: Kinds

    @checked(target=optional_reference, node=NODE_NAME)
    async def search_logs(
        self,
        target: Any = None,
        *,
        namespace: str | None = None,
        container: str = "",
        labels: str | Mapping[str, Any] | None = None,
        grep: str = "",
        where: str | Iterable[str] | Mapping[str, str | int | bool] = (),
        since: Moment | None = None,
        until: Moment | None = None,
        tail: int | None = None,
        limit: int | None = None,
        follow: bool = False,
        node: str = "",
        system: bool = False,
        component: str = "",
        on_notice: Callable[[LogNotice], object] | None = None,
    ) -> AsyncGenerator[LogLine]:
        """Yields stored log lines in the order of time, also of pods that no longer exist.

        target: a pod or workload; None: all of the namespace.
        grep: an RE2 expression.
        where: fields of JSON lines, as `level=error`, `level!=debug` or a mapping.
        since, until: "2h" (ago), seconds, a timedelta, an RFC 3339 time or a datetime.
        follow: go on with new lines, also after the server was away.
        system: knarr's own logs.
        on_notice: called when lines are missing; the default is a warning.
        Raises PartialResult after the last line if a node did not respond.
        """
        pod = workload = ""
        if target is not None:
            found = await self._kinds.target(target, "", None if namespace == ALL else namespace, "pod")
            pod, workload = pod_or_workload(found.resource, found.name)
            namespace = namespace or found.namespace or ALL
        if system and namespace is not None:
            raise InputError("knarr's own logs have no namespace, pod or workload")
        query = LogQuery(
            namespace="" if system or namespace == ALL else namespace or self._kinds.default_namespace,
            pod=pod,
            workload=workload,
            container=container,
            label_selector=label_selector(labels),
            node=node,
            system=system,
            component=component,
            grep=grep,
            where=_where_conditions(where),
            since=to_unix_nanoseconds("since", since),
            until=to_unix_nanoseconds("until", until),
            tail=tail,
            limit=limit,
            follow=follow,
        )
        async with aclosing((_follow if follow else _search_once)(self._http, query)) as items:
            async for item in items:
                if isinstance(item, LogNotice):
                    (on_notice or _warn)(item)
                else:
                    yield item


async def _search_once(
    http: HttpClient, query: LogQuery, on_open: Callable[[], object] = lambda: None
) -> AsyncGenerator[LogLine | LogNotice]:
    async with aclosing(search(http, query, on_open)) as items:
        async for item in items:
            for each in [item] if isinstance(item, LogNotice) else map(LogLine.decode, item):
                yield each


async def _follow(http: HttpClient, query: LogQuery) -> AsyncGenerator[LogLine | LogNotice]:
    """A search that continues after an outage."""
    cursor = Cursor(query, time.time_ns())
    outage = Outage(http.wire)
    left = query.limit
    has_opened = False

    def note_open() -> None:
        nonlocal has_opened
        has_opened = True
        outage.note_open()

    while True:
        # Resume without a limit, because the server would count the repeated lines towards it.
        resumed = replace(cursor.resume(), limit=None) if has_opened else query
        try:
            async with aclosing(_search_once(http, resumed, note_open)) as items:
                async for item in items:
                    if isinstance(item, LogNotice):
                        yield item
                    elif cursor.is_new(_cursor_fields(item)):
                        outage.note_progress()
                        left = None if left is None else left - 1
                        yield item
                        if left == 0 and resumed.limit is None:
                            return
            return
        except ApiError as error:
            if not is_outage(error):
                raise
            if left == 0:
                return
            await outage.pause(error)


def _cursor_fields(line: LogLine) -> dict[str, object]:
    """The fields of a line's record that a `Cursor` reads."""
    return {"time": line.timestamp} | {name: getattr(line, name) for name in STREAM_FIELDS}


def _where_conditions(where: str | Iterable[str] | Mapping[str, str | int | bool]) -> tuple[str, ...]:
    if isinstance(where, Mapping):
        for key, value in where.items():
            if value is None or isinstance(value, bytes | Mapping | list | tuple | set):
                raise InputError(f"where[{key!r}] must be a string, a number or a bool, not {value!r:.60}")
        return tuple(
            f"{key}={str(value).lower() if isinstance(value, bool) else value}" for key, value in where.items()
        )
    conditions = (where,) if isinstance(where, str) else tuple(where)
    if not all(isinstance(each, str) for each in conditions):
        raise InputError(f"where must have strings such as 'level=error', not {conditions!r:.60}")
    return conditions


def _warn(notice: LogNotice) -> None:
    # Pass no warning registry, so that Python repeats the warning in later searches.
    warnings.warn_explicit(notice, LogNotice, __file__, 0)
