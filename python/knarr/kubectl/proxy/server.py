"""The server behind `proxy`: passes requests to the API server, with the credentials of the kubeconfig.

Each request gets a connection of its own, which ends with the response. So the proxy parses only the heads of requests
and responses, and copies watches and upgraded connections (port-forward, exec) like any other traffic.

Everyone who reaches the proxy has the user's rights, so a request must pass the filter first. The filter checks the
Host header to keep browsers out: a web page cannot pretend to be from localhost.

Source: kubectl `pkg/proxy/proxy_server.go`.
"""

import asyncio
import os
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from html import escape
from http import HTTPStatus
from mimetypes import guess_type
from pathlib import Path
from posixpath import normpath
from typing import Final
from urllib.parse import quote, unquote

from knarr.client.tunnel import HttpHead, Tunnel, read_head
from knarr.kits.system.presence import is_dir, is_file
from knarr.kubectl.errors import CommandError

Patterns = tuple[re.Pattern[str], ...]

_HEAD_BYTES_MAX: Final = 1 << 20  # the same limit as in Go's HTTP server
_CHUNK_BYTES: Final = 1 << 16
_CLIENT_SILENCE_SECONDS: Final = 300
"""How long a client may be silent while it reads the last output of an upgraded connection."""


@dataclass(frozen=True, slots=True)
class RequestFilter:
    """A request filter. The path and host must each match an accept pattern, and no reject pattern may match."""

    accept_paths: Patterns
    accept_hosts: Patterns
    reject_paths: Patterns
    reject_methods: Patterns

    def accepts(self, method: str, path: str, host: str) -> bool:
        if _matches_any(self.reject_paths, path) or _matches_any(self.reject_methods, method):
            return False
        return _matches_any(self.accept_paths, path) and _matches_any(self.accept_hosts, host)


def compile_patterns(text: str) -> Patterns:
    """Compile a comma-separated list of regular expressions. Raises CommandError."""
    try:
        return tuple(re.compile(each) for each in text.split(",")) if text else ()
    except re.error as error:
        raise CommandError(f"{error.pattern!r} is no regular expression: {error}") from None


def _matches_any(patterns: Patterns, text: str) -> bool:
    return any(pattern.search(text) for pattern in patterns)


@dataclass
class ProxyServer:
    """The proxy server. Both prefixes begin and end with a slash."""

    upstream: Tunnel
    filter: RequestFilter | None  # None accepts every request
    api_prefix: str
    server_path: str  # prepended to the path of each forwarded request
    files: Path | None  # the folder that is served under `static_prefix`
    static_prefix: str

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handle one connection."""
        # Keep asyncio from logging that the client has disconnected, or that this server stops.
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            try:
                await self._handle(await read_head(reader), reader, writer)
            except ValueError, asyncio.LimitOverrunError:
                _respond(writer, HTTPStatus.BAD_REQUEST)
            await writer.drain()
        writer.close()

    async def _handle(self, head: HttpHead, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        method, target, _ = head.first
        path, mark, query = target.partition("?")
        path = unquote(path)
        if not path.startswith("/"):
            return _respond(writer, HTTPStatus.BAD_REQUEST)
        clean = normpath(f"/{path.lstrip('/')}")
        clean += "/" if path.endswith("/") and clean != "/" else ""
        if clean != path:  # redirect, so that `/x/../api` cannot bypass the filter
            return _respond(writer, HTTPStatus.MOVED_PERMANENTLY, [("Location", quote(clean))])
        if self.files is not None and path.startswith(self.static_prefix):
            return _send_file(writer, method, self.files, path.removeprefix(self.static_prefix))
        if not path.startswith(self.api_prefix):
            return _respond(writer, HTTPStatus.NOT_FOUND)
        if not self.api_prefix.startswith("/api"):
            path = f"/{path.removeprefix(self.api_prefix)}"
        host = re.sub(r":\d*$", "", head.get("host"))
        if self.filter is not None and not self.filter.accepts(method, path, host):
            return _respond(writer, HTTPStatus.FORBIDDEN)
        target = quote(self.server_path + path, safe="/:@!$&'()*+,;=~") + mark + query
        try:
            await self._forward(HttpHead((method, target, "HTTP/1.1"), head.headers), reader, writer)
        except (OSError, EOFError, ValueError) as error:
            _respond(writer, HTTPStatus.INTERNAL_SERVER_ERROR, body=f"{error}\n".encode())

    async def _forward(self, head: HttpHead, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_server, to_server, identity = await self.upstream.open()
        tasks: list[asyncio.Task[None]] = []
        try:
            upgrade = "upgrade" in head.get("connection").lower()
            if head.get("authorization"):
                identity = [header for header in identity if header[0] != "Authorization"]
            connection = "Upgrade, close" if upgrade else "close"
            own = [("Host", self.upstream.host), ("Connection", connection), *identity]
            to_server.write(head.with_headers(own))
            sending = asyncio.create_task(_send_body(head, reader, to_server))
            tasks.append(sending)
            response = await read_head(from_server)
            while response.first[1] == "100":
                writer.write(response.with_headers(()))
                response = await read_head(from_server)
            switched = response.first[1] == "101"
            writer.write(response.with_headers([("Connection", "Upgrade" if switched else "close")]))

            async def follow_client() -> None:
                """Forward the client's data after an upgrade. Otherwise only wait for EOF, to end abandoned watches."""
                await sending
                if switched:
                    await _copy_stream(reader, to_server)
                # The server may still send output after it has stopped reading, and returning would end the connection.
                # So wait for the client's EOF.
                await _copy_stream(reader, None)

            ends = [asyncio.create_task(_copy_stream(from_server, writer)), asyncio.create_task(follow_client())]
            tasks += ends
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            to_server.close()
        if switched:
            await asyncio.wait(tasks)
            await _wait_for_close(reader, writer)


async def _wait_for_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Wait for the client to close first.

    Otherwise a ping from the client to our closed socket would reset the connection, and unsent output would be lost.
    """
    with suppress(OSError):  # includes the timeout
        writer.write_eof()
        while not reader.at_eof():
            async with asyncio.timeout(_CLIENT_SILENCE_SECONDS):
                await reader.read(_CHUNK_BYTES)


async def _send_body(head: HttpHead, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Forward exactly the request body. Any further bytes would be a second request that bypasses the filter."""
    # Errors can be ignored: the API server will respond to the incomplete request, or close the connection.
    with suppress(OSError, ValueError, asyncio.IncompleteReadError):
        if "chunked" not in head.get("transfer-encoding").lower():
            return await _copy_stream(reader, writer, int(head.get("content-length") or 0))
        size = 1
        while size:
            line = await reader.readuntil(b"\n")
            size = int(line.partition(b";")[0], 16)
            writer.write(line)
            if size:
                await _copy_stream(reader, writer, size + 2)
        while line.strip():  # trailers, up to an empty line
            line = await reader.readuntil(b"\n")
            writer.write(line)


async def _copy_stream(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter | None, size: int | None = None
) -> None:
    """Copy `size` bytes, or until EOF. Without a writer, the data is discarded."""
    with suppress(OSError):
        while size is None or size > 0:
            data = await reader.read(_CHUNK_BYTES if size is None else min(size, _CHUNK_BYTES))
            if not data:
                return
            if writer is not None:
                writer.write(data)
                await writer.drain()
            size = None if size is None else size - len(data)


# ---- responses that the proxy generates ----


def _respond(
    writer: asyncio.StreamWriter,
    status: HTTPStatus,
    headers: Iterable[tuple[str, str]] = (),
    body: bytes | None = None,
    *,
    send_body: bool = True,
) -> None:
    """Send a response. The body defaults to the status text."""
    if body is None:
        text = "404 page not found" if status is HTTPStatus.NOT_FOUND else status.phrase
        body, headers = f"{text}\n".encode(), [*headers, ("Content-Type", "text/plain; charset=utf-8")]
    headers = [*headers, ("Content-Length", str(len(body))), ("Connection", "close")]
    head = HttpHead(("HTTP/1.1", str(status.value), status.phrase), ())
    writer.write(head.with_headers(headers) + (body if send_body else b""))


def _send_file(writer: asyncio.StreamWriter, method: str, folder: Path, name: str) -> None:
    """Send a file. For a folder, send its index.html or a list of its files."""
    found = folder / name
    if is_dir(found) and name and not name.endswith("/"):
        return _respond(writer, HTTPStatus.MOVED_PERMANENTLY, [("Location", f"{quote(found.name)}/")])
    if is_dir(found) and is_file(found / "index.html"):
        found /= "index.html"
    if is_dir(found):
        kind = "text/html"
        names = sorted(f"{each.name}/" if is_dir(each) else each.name for each in found.iterdir())
        links = "".join(f'<a href="{quote(each)}">{escape(each)}</a>\n' for each in names)
        body = f"<!doctype html>\n<pre>\n{links}</pre>\n".encode()
    elif is_file(found):
        kind, body = guess_type(found.name)[0] or "application/octet-stream", found.read_bytes()
    else:
        return _respond(writer, HTTPStatus.NOT_FOUND)
    kind += "; charset=utf-8" if kind.startswith("text/") else ""
    _respond(writer, HTTPStatus.OK, [("Content-Type", kind)], body, send_body=method != "HEAD")


async def run(
    server: ProxyServer, address: str, port: int, started: Callable[[str], None], unix_socket: str = ""
) -> None:
    """Serve until cancelled. `started` is called with the bound address. Raises OSError."""
    if unix_socket:
        mask = os.umask(0o077)
        try:
            listener = await asyncio.start_unix_server(server.serve, unix_socket, limit=_HEAD_BYTES_MAX)
        finally:
            os.umask(mask)
        started(unix_socket)
    else:
        listener = await asyncio.start_server(server.serve, address, port, limit=_HEAD_BYTES_MAX)
        host, bound = listener.sockets[0].getsockname()[:2]
        started(f"[{host}]:{bound}" if ":" in host else f"{host}:{bound}")
    await listener.serve_forever()
