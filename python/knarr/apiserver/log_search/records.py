"""Defines the records of a search, and validates the records that nodes send. Each record is one line of JSON.

    {"time":"2026-01-31T10:00:00.000000000Z","node":"a",...,"message":"text"}     a log line
    {"notice":{"node":"a","reason":"Retention","message":"...","lines":12}}       lines are missing
    {"caughtUp":true}                                                             with follow: live lines come next
    {"end":true,"partial":false}                                                  the last record

Empty lines keep the connection alive. A node's end record has no `partial`.
"""

import json
import re
from collections.abc import Callable, Iterator
from enum import Enum
from operator import itemgetter
from typing import Any, Final, NamedTuple

from knarr.logs.query import LogQuery

Record = dict[str, Any]

CAUGHT_UP: Final = b'{"caughtUp":true}\n'
RECORD_BYTES_MAX: Final = 10 << 20
"""A line of 1 MiB needs up to 6 MiB in JSON, and 1.4 MiB more in base64."""
_NOTICE_CHARACTERS_MAX: Final = 1000
_TIME: Final = re.compile(rb'\{"time":"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z)"')
_LINE: Final = re.compile(_TIME.pattern + rb',"node":"([^"]*)"')
_MESSAGE_KEY: Final = b',"message":'
_RESERVED: Final = frozenset(("notice", "caughtUp", "end", "partial"))
_DECODER: Final = json.JSONDecoder()

time_of: Callable[[bytes], bytes] = itemgetter(slice(9, 39))
"""The time of an encoded line. These bytes sort like the time itself."""


class NodeError(Exception):
    """A node's search failed, so its result is incomplete."""


class Notice(NamedTuple):
    """Tells the client about missing lines. `lines` is their count, or 0 if that is unknown."""

    node: str
    reason: str
    message: str
    lines: int = 0

    def encode(self) -> bytes:
        return _encode({"notice": {name: value for name, value in self._asdict().items() if value}})


class StreamMarker(Enum):
    CAUGHT_UP = "caughtUp"
    END = "end"


Item = list[bytes] | Notice | StreamMarker
"""A part of a search result. A list holds one or more encoded lines, without their newlines."""


def encode_end_record(*, partial: bool) -> bytes:
    return _encode({"end": True, "partial": partial})


def _encode(record: Record) -> bytes:
    return json.dumps(record, separators=(",", ":")).encode() + b"\n"


class NodeDecoder:
    """Splits a node's response into items, and rejects lines of other nodes or outside the authorized scope.
    Lines for which `is_new` returns False are skipped."""

    def __init__(self, node: str, query: LogQuery, is_new: Callable[[Record], bool] | None = None) -> None:
        self._node, self._system, self._is_new = node, query.system, is_new
        scope = {"node": node, "namespace": query.namespace, "pod": query.pod}
        self._scope = {name: value for name, value in scope.items() if value}.items()
        self._rest = bytearray()

    @property
    def buffered_bytes(self) -> int:
        return len(self._rest)

    def feed(self, chunk: bytes) -> Iterator[Item]:
        """Yield the items that this chunk completes. Raises NodeError at the first invalid record."""
        head, newline, rest = chunk.rpartition(b"\n")
        if newline:
            encoded, self._rest = b"".join((self._rest, head)).split(b"\n"), bytearray()
            yield from self._items(encoded)
        self._rest += rest
        if len(self._rest) > RECORD_BYTES_MAX:
            raise NodeError("it sent a record that is too long")

    def _items(self, encoded: list[bytes]) -> Iterator[Item]:
        lines: list[bytes] = []
        # Parsing is most of a search's cost. All lines of a container have the same source fields, so parse those once.
        checked: set[bytes] = set()
        for text in filter(None, encoded):
            source = _source_fields(text) if self._is_new is None else b""
            if source in checked:
                lines.append(text)
                continue
            record = _parse_record(text)
            if self._is_line(text, record):
                if source and "time" not in _parse_record(b'{"message":""%b}' % source):
                    checked.add(source)
                if self._is_wanted(record):
                    lines.append(text)
                continue
            if lines:
                yield lines
                lines = []
            yield self._parse_control_record(record)
        if lines:
            yield lines

    def _is_wanted(self, record: Record) -> bool:
        try:
            return self._is_new is None or self._is_new(record)
        except ValueError:
            raise NodeError("it sent an invalid time") from None

    def _is_line(self, text: bytes, record: Record) -> bool:
        # Both the bytes and the parsed fields are compared, because a key may occur twice.
        head = _LINE.match(text)
        return (
            head is not None
            and (head[1].decode(), head[2].decode()) == (record.get("time"), self._node)
            and self._scope <= record.items()
            and ("component" in record) == self._system
            and isinstance(record.get("message"), str)
            and _RESERVED.isdisjoint(record)
        )

    def _parse_control_record(self, record: Record) -> Notice | StreamMarker:
        match record:
            case {"time": _}:
                pass
            case {"end": True}:
                return StreamMarker.END
            case {"caughtUp": True}:
                return StreamMarker.CAUGHT_UP
            case {"notice": {"reason": str(reason), "message": str(message)} as notice}:
                lines = notice["lines"] if isinstance(notice.get("lines"), int) else 0
                return Notice(self._node, reason[:_NOTICE_CHARACTERS_MAX], message[:_NOTICE_CHARACTERS_MAX], lines)
        raise NodeError("it sent an invalid record")


def _source_fields(text: bytes) -> bytes:
    """The encoded fields between a line's time and its message.

    Returns b"" if the time or the message is invalid, or if the message is not the last field.
    """
    head, at = _TIME.match(text), text.rfind(_MESSAGE_KEY + b'"')
    if head is None or at < 0:
        return b""
    try:
        rest = text[at + len(_MESSAGE_KEY) :].decode()
        return text[head.end() : at] if rest[_DECODER.raw_decode(rest)[1] :] == "}" else b""
    except ValueError:
        return b""


def _parse_record(text: bytes) -> Record:
    """Parse a JSON object. Any other text gives an empty record."""
    try:
        record = _DECODER.decode(text.decode())
    except ValueError, RecursionError:
        return {}
    return record if isinstance(record, dict) else {}
