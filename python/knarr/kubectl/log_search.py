"""The forms of `logs` that kubectl lacks. They search the logs that a knarr cluster stores."""

import re
import sys
from collections.abc import Iterable, Iterator
from typing import Final

from knarr.client.errors import Forbidden, NotFound
from knarr.client.log_search import LogLine, LogNotice, PartialResult, pod_or_workload, search, to_unix_nanoseconds
from knarr.client.protocol import Resource
from knarr.client.wire import iterate_blocking
from knarr.kits.text.printing import escape, with_label
from knarr.kubectl.errors import CommandError, Exit
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.log_context import with_context
from knarr.kubectl.remote.streams import write_unbuffered
from knarr.kubectl.session import Object, Session
from knarr.logs.query import COMPONENTS, LogQuery
lazy from knarr.kubectl.empty_search import describe_search, find_wrong_name

#: Any of these flags turns the command into a search.
SEARCH_FLAGS: Final = (
    Flag("history", "Search the stored logs, also of pods that no longer exist.", default=False),
    Flag("grep", "Search for lines that match this regular expression (RE2)."),
    Flag("ignore-case", "With --grep, ignore upper and lower case.", default=False, short="i"),
    Flag("context-lines", "With --grep or --where, also print this many lines around a match.", default=0, short="C"),
    Flag("where", "Search for JSON lines with KEY=VALUE or KEY!=VALUE; may be repeated.", default=()),
    Flag("all-namespaces", "Search all namespaces.", default=False, short="A"),
    Flag("until", "Search for lines before this time: 5m ago, or 2026-01-31T10:00:00Z."),
    Flag("limit", "Search, and stop after this many lines.", default=0),
    Flag("output", "Search, and print each line with its metadata: json.", short="o"),
    Flag("node", "Search only this node."),
    Flag("system", "Search knarr's own logs instead of those of containers.", default=False),
    Flag("component", f"With --system, only one of: {', '.join(COMPONENTS)}."),
)
_KUBECTL_ONLY: Final = (
    "all-containers",
    "all-pods",
    "ignore-errors",
    "insecure-skip-tls-verify-backend",
    "limit-bytes",
    "max-log-requests",
    "pod-running-timeout",
    "previous",
)
_COLOR: Final = re.compile(rb"\x1b\[[0-9;]*m")
_CONTROL: Final = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f]")  # all control characters except the tab


def is_search(flags: Flags) -> bool:
    return any(flags.is_given(flag.name) and getattr(flags, flag.name) is not False for flag in SEARCH_FLAGS)


def run_search(session: Session, line: Line) -> None:
    _validate_flags(line)
    resource = session.kind(line.words[0].rpartition("/")[0] or "pods").resource if line.words else None
    query = _build_query(session, line, resource)
    printer = _SearchResultPrinter(session, query, terminal=sys.stdout.isatty())
    failures: list[PartialResult] = []

    def batches(query: LogQuery) -> Iterator[list[bytes]]:
        try:
            for item in iterate_blocking(search(session.http, query)):
                if isinstance(item, LogNotice):
                    session.warn(with_label("Warning", str(item).rstrip()))
                else:
                    yield item
        except PartialResult as partial:
            failures.append(partial)

    try:
        if line.flags.context_lines:
            printer.print_groups(with_context(batches, query, line.flags.context_lines))
        else:
            for records in batches(query):
                printer.print(records)
        if failures:
            raise failures[0]
        if not printer.has_printed:
            _explain_empty_result(session, query, resource)
    except PartialResult as partial:
        raise CommandError(str(partial)) from None
    except KeyboardInterrupt:
        raise Exit(1) from None  # like kubectl logs


def print_stored_log(session: Session, workload: Object, container: str, notice: str) -> bool:
    """Print the stored log of a workload, after a notice. Returns False if there is none. Raises CommandError."""
    flags, meta = session.flags, workload["metadata"]
    # An earlier workload may have had the same name.
    created = to_unix_nanoseconds("creationTimestamp", meta["creationTimestamp"]) or 0
    query = LogQuery(
        namespace=meta["namespace"],
        workload=f"{workload['kind']}/{meta['name']}",
        container=container,
        since=max(created, to_unix_nanoseconds("--since-time", flags.since_time or flags.since or None) or 0),
        tail=None if flags.tail == -1 else flags.tail,
    )
    printer = _SearchResultPrinter(session, query, terminal=sys.stdout.isatty())
    try:
        for item in iterate_blocking(search(session.http, query)):
            if isinstance(item, LogNotice):
                session.warn(f"Warning: {item}")
                continue
            if not printer.has_printed:
                session.warn(notice)
            printer.print(item)
    except NotFound, Forbidden:  # The server stores no logs, or this user may not search them.
        return False
    except PartialResult as partial:
        raise CommandError(str(partial)) from None
    return printer.has_printed


def _explain_empty_result(session: Session, query: LogQuery, resource: Resource | None) -> None:
    session.warn(f"No lines found. Searched {describe_search(query)}.")
    if problem := find_wrong_name(session, query, resource):
        raise CommandError(problem)


def _validate_flags(line: Line) -> None:
    flags, words = line.flags, line.words
    if name := next((name for name in _KUBECTL_ONLY if flags.is_given(name)), None):
        raise CommandError(f"--{name} cannot be used in a search")
    if len(words) > 2:
        raise CommandError("a search takes at most one POD or TYPE/NAME, and a container")
    if flags.is_given("container") and len(words) == 2:
        raise CommandError("only one of -c or an inline [CONTAINER] arg is allowed")
    if flags.is_given("output") and flags.output != "json":
        raise CommandError(f"--output must be json, not {flags.output!r}")
    if flags.output and (flags.prefix or flags.timestamps):
        raise CommandError("--prefix and --timestamps cannot be used with --output json, which always has both")
    if flags.system and (words or flags.namespace or flags.all_namespaces or flags.selector or flags.container):
        raise CommandError("--system cannot be used with a namespace, pod, container or selector")
    if flags.component and not flags.system:
        raise CommandError("--component needs --system")
    if flags.ignore_case and not flags.grep:
        raise CommandError("-i needs --grep")
    if flags.context_lines < 0:
        raise CommandError("-C must not be negative")
    if flags.context_lines and (flags.follow or not (flags.grep or flags.where)):
        raise CommandError("-C needs --grep or --where, and cannot be used with --follow")
    if flags.since and flags.since_time:
        raise CommandError("--since and --since-time cannot be used together")
    if flags.follow and flags.until:
        raise CommandError("--until cannot be used with --follow")
    if flags.since < 0:
        raise CommandError("--since must be greater than 0")
    if flags.tail < -1:
        raise CommandError("--tail must be greater than or equal to -1")
    if flags.is_given("limit") and flags.limit < 1:
        raise CommandError("--limit must be greater than 0")


def _build_query(session: Session, line: Line, resource: Resource | None) -> LogQuery:
    flags, words = line.flags, line.words
    since = to_unix_nanoseconds("--since-time", flags.since_time or flags.since or None)
    until = to_unix_nanoseconds("--until", flags.until if flags.is_given("until") else None)
    pod, workload = pod_or_workload(resource, words[0].rpartition("/")[2]) if resource else ("", "")
    return LogQuery(
        namespace="" if flags.all_namespaces or flags.system else session.namespace,
        pod=pod,
        workload=workload,
        container=words[1] if len(words) == 2 else flags.container,
        label_selector=flags.selector,
        node=flags.node,
        system=flags.system,
        component=flags.component,
        grep=f"(?i){flags.grep}" if flags.ignore_case else flags.grep,
        where=flags.where,
        since=since,
        until=until,
        tail=None if flags.tail == -1 else flags.tail,
        limit=flags.limit or None,
        follow=flags.follow,
    )


def for_terminal(line: bytes) -> bytes:
    """The line without colors, and with other control characters escaped."""
    return escape(_COLOR.sub(b"", line).decode(errors="backslashreplace")).encode()


class _SearchResultPrinter:
    def __init__(self, session: Session, query: LogQuery, *, terminal: bool) -> None:
        flags = session.flags
        self._warn, self._terminal = session.warn, terminal
        self._format = self._format_json if flags.output else self._format_text
        self._prefix = flags.prefix if flags.is_given("prefix") else terminal and not query.pod
        self._timestamps, self._namespaces = flags.timestamps, flags.all_namespaces
        self._separator = b"" if flags.output else b"--\n"
        self.has_printed = False

    def print(self, records: list[bytes]) -> None:
        write_unbuffered(b"\n".join([*map(self._format, records), b""]))
        self.has_printed = True

    def print_groups(self, records: Iterable[bytes | None]) -> None:
        """Print records in groups. A None among the records begins a new group."""
        for record in records:
            if record is not None:
                self.print([record])
            elif self.has_printed:
                write_unbuffered(self._separator)

    def _format_json(self, record: bytes) -> bytes:
        if not self._terminal:
            return record
        return _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", record.decode(errors="replace")).encode()

    def _format_text(self, record: bytes) -> bytes:
        line = LogLine.decode(record)
        if line.truncated:
            self._warn(f"Warning: the line of {self._source(line)} at {line.timestamp} was too long and is cut")
        head = f"[{self._source(line)}] " if self._prefix else ""
        head += f"{line.timestamp} " if self._timestamps else ""
        text = head.encode(errors="backslashreplace") + line.data
        return for_terminal(text) if self._terminal else text

    def _source(self, line: LogLine) -> str:
        if line.component:
            return f"node/{line.node}/{line.component}"
        return (f"{line.namespace}/" if self._namespaces else "") + f"pod/{line.pod}/{line.container}"
