"""The logs of a container, and log searches, as batches of records: lines, and notices about the result."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.log_search import LogLine, LogNotice, PartialResult, search
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.logs.query import LogQuery

TAIL_LINES: Final = 1000
LINE_BYTES_MAX: Final = 4096

Batches = AsyncGenerator[list[Object]]


def _decode_message(data: bytes) -> str:
    return data[:LINE_BYTES_MAX].decode(errors="replace") + (" [truncated]" if len(data) > LINE_BYTES_MAX else "")


def _container_line(line: bytes) -> Object:
    time, _, message = line.partition(b" ")
    if time[:4].isdigit():
        return {"time": time.decode(errors="replace"), "message": _decode_message(message)}
    return {"time": "", "message": _decode_message(line)}  # a message of the kubelet


async def container_logs(
    http: HttpClient, namespace: str, pod: str, container: str, *, previous: bool, follow: bool
) -> Batches:
    flags = {"timestamps": True, "previous": previous, "follow": follow}
    params = {"container": container, "tailLines": str(TAIL_LINES)} | {name: "true" for name in flags if flags[name]}
    rest = b""
    async for chunk in http.stream(PODS.path(namespace, pod, "log"), params=params, accept="*/*"):
        *lines, rest = (rest + chunk).split(b"\n")
        rest = rest[: 2 * LINE_BYTES_MAX]
        yield [_container_line(line) for line in lines]
    if rest:
        yield [_container_line(rest)]


def _stored_line(line: LogLine) -> Object:
    source = {name: getattr(line, name) for name in ("node", "namespace", "pod", "container", "component")}
    return {"time": line.timestamp, "message": _decode_message(line.data)} | source


async def search_logs(http: HttpClient, query: LogQuery) -> Batches:
    try:
        async with aclosing(search(http, query)) as results:
            async for result in results:
                if isinstance(result, LogNotice):
                    yield [{"notice": str(result)}]
                else:
                    yield [_stored_line(LogLine.decode(each)) for each in result]
    except PartialResult as partial:
        yield [{"notice": str(partial)}]
