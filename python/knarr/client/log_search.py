"""Searches the logs that a knarr cluster stores. `Client.search_logs` and `knarr logs` are built on it."""

import base64
import json
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Final
from urllib.parse import quote, urlencode

from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, InputError, NotFound
from knarr.client.http import HttpClient
from knarr.client.moments import Moment as Moment
from knarr.client.moments import parse_moment
from knarr.client.protocol import Resource
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.kits.text.timestamps import parse_nanoseconds, parse_time
from knarr.logs.query import SEARCH_PATH, LogQuery

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_NANOSECONDS_MAX: Final = (1 << 63) - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLine:
    """One line, without its newline."""

    timestamp: str  # RFC 3339 with nanoseconds
    message: str  # the text, with U+FFFD for invalid UTF-8
    data: bytes  # the exact bytes
    node: str = ""
    namespace: str = ""
    pod: str = ""
    uid: str = ""
    container: str = ""
    attempt: int = 0  # the container's restart count
    image: str = ""
    workload: str = ""  # `Kind/name`
    owners: tuple[str, ...] = ()  # each as `Kind/name`
    labels: Mapping[str, str] = field(default_factory=dict)
    component: str = ""  # set only in knarr's own logs, which have no pod
    stream: str = ""
    truncated: bool = False  # the line was too long, and its end is missing

    @property
    def time(self) -> datetime:
        return parse_time(self.timestamp)

    @staticmethod
    def decode(encoded: bytes) -> LogLine:
        """Parse a record. Raises ApiError if it is invalid."""
        try:
            record = json.loads(encoded)
            message, exact = record["message"], record.get("messageBase64")
            return LogLine(
                timestamp=record["time"],
                message=message,
                data=message.encode() if exact is None else base64.b64decode(exact),
                owners=tuple(record.get("owners", ())),
                **{name: value for name, value in record.items() if name in _COPIED},
            )
        except ValueError, KeyError, TypeError:
            raise ApiError(0, "", f"the log search returned an invalid record: {encoded[:100]!r}") from None


_COPIED: Final = frozenset(LogLine.__slots__) - {"timestamp", "message", "data", "owners"}


class LogNotice(UserWarning):
    """A warning about a result, usually that lines are missing. `lines` is their count, or 0 if it is unknown."""

    def __init__(self, reason: str, message: str, node: str = "", lines: int = 0) -> None:
        super().__init__(reason, message, node, lines)
        self.reason, self.message, self.node, self.lines = reason, message, node, lines

    def __str__(self) -> str:
        where = f"node {self.node}: " if self.node else ""
        adds_count = self.lines and not self.message.startswith(f"{self.lines} line")
        return where + self.message + (f" (lines: {self.lines})" if adds_count else "")


class PartialResult(Exception):
    """Raised after the last line if some logs could not be searched. `nodes` names the nodes that did not respond."""

    def __init__(self, nodes: tuple[str, ...] = ()) -> None:
        super().__init__(nodes)
        self.nodes = nodes

    def __str__(self) -> str:
        return "the result is partial" + (f"; unavailable nodes: {', '.join(self.nodes)}" if self.nodes else "")


def to_unix_nanoseconds(name: str, moment: Moment | None) -> int | None:
    """Convert a moment to Unix nanoseconds. Raises InputError, which mentions the argument `name`."""
    if moment is None:
        return None
    point = parse_moment(name, moment)
    nanoseconds = (point - _EPOCH) // timedelta(microseconds=1) * 1000
    if isinstance(moment, str):
        with suppress(ValueError):  # RFC 3339 may be finer than a datetime.
            nanoseconds = parse_nanoseconds(moment)
    return min(max(nanoseconds, 0), _NANOSECONDS_MAX)


def pod_or_workload(resource: Resource, name: str) -> tuple[str, str]:
    """A query's `pod` and `workload` fields for an object, which need not exist any more. Raises InputError."""
    if not name:
        raise InputError(f"the name of the {resource.kind} is missing")
    if (resource.group, resource.kind) == ("", "Pod"):
        return name, ""
    built_in = "." not in resource.group or resource.group.endswith(".k8s.io")
    if built_in and resource.kind not in WORKLOAD_KINDS:
        raise InputError(f"{resource.plural} own no pods: name a pod or a workload, or select pods by their labels")
    return "", f"{resource.kind}/{name}"


async def search(
    http: HttpClient, query: LogQuery, on_open: Callable[[], object] = lambda: None
) -> AsyncGenerator[list[bytes] | LogNotice]:
    """Yields lists of encoded lines, and notices. Raises InputError, ApiError, and PartialResult at the end."""
    try:
        path = f"{SEARCH_PATH}?{urlencode(query.params(), quote_via=quote)}"
        LogQuery.parse(query.params())
    except UnicodeError:
        raise InputError("the text of a search must be valid UTF-8") from None
    except ValueError as error:
        raise InputError(str(error)) from None
    unavailable: dict[str, None] = {}
    pieces: list[bytes] = []
    started = False
    try:
        async for chunk in http.stream(path, accept="*/*", on_open=on_open):
            started = True
            pieces.append(chunk)
            if b"\n" not in chunk:
                continue
            *records, rest = b"".join(pieces).split(b"\n")
            pieces = [rest]
            lines: list[bytes] = []
            for encoded in filter(None, records):
                if encoded.startswith(b'{"time":'):
                    lines.append(encoded)
                    continue
                if lines:
                    yield lines
                    lines = []
                match _parse_control_record(encoded):
                    case {"end": True, "partial": True}:
                        raise PartialResult(tuple(unavailable))
                    case {"end": True}:
                        return
                    case {"notice": {"reason": reason, "message": message} as notice}:
                        if reason == "NodeUnavailable":
                            unavailable[notice["node"]] = None
                        yield LogNotice(reason, message, notice.get("node", ""), notice.get("lines", 0))
            if lines:
                yield lines
    except (NotFound, Forbidden) as error:
        if error.details.get("kind"):
            raise
        raise _unsupported_error() from None  # The error names no kind, so it is about the search endpoint.
    except ConnectionFailed:
        if not started:
            raise
    raise ConnectionFailed("the log search was cut off, so its result is partial")


def _parse_control_record(encoded: bytes) -> object:
    try:
        return json.loads(encoded)
    except ValueError:
        raise _unsupported_error() from None


def _unsupported_error() -> NotFound:
    return NotFound(404, "NotFound", "this server cannot search logs: it is not knarr")
