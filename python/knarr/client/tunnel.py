"""Raw byte streams to the API server, for two commands that need details that `HttpClient` hides.

`proxy` forwards all headers and protocol upgrades unchanged. `join` reads the Date header.
"""

import asyncio
import json
import os
import socket
import ssl
import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from math import ceil
from tempfile import NamedTemporaryFile
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit
lazy from email.utils import parsedate_to_datetime

from knarr.client.kubeconfig import ConfigError, Connection
from knarr.kits.crypto.tls import client_context, unverified_context
from knarr.kits.system.bounded_read import read_file
from knarr.kits.text.timestamps import parse_time

_EXPIRY_MARGIN: Final = timedelta(seconds=10)
_KEEPALIVE_SECONDS_MAX: Final = 32767  # Linux accepts no more
#: Headers that concern one connection only, and Host, which is always rewritten.
_HOP_BY_HOP_HEADERS: Final = frozenset(("connection", "keep-alive", "proxy-connection", "host"))


class _Credentials(NamedTuple):
    token: str
    certificate: str  # with its key, as PEM, or ""
    expires: datetime | None


@dataclass(frozen=True, slots=True)
class HttpHead:
    """The first lines of a request or a response."""

    first: tuple[str, str, str]  # three words: method, target, version; or version, code, reason
    headers: tuple[tuple[str, str], ...]

    def get(self, name: str) -> str:
        return next((value for key, value in self.headers if key.lower() == name), "")

    def with_headers(self, headers: Iterable[tuple[str, str]]) -> bytes:
        """Encode the head. The given headers replace those with the same name. Hop-by-hop headers that were not given
        are dropped."""
        own = list(headers)
        dropped = _HOP_BY_HOP_HEADERS | {name.lower() for name, _ in own}
        kept = [pair for pair in self.headers if pair[0].lower() not in dropped]
        lines = [" ".join(self.first), *(f"{key}: {value}" for key, value in [*own, *kept])]
        return "\r\n".join([*lines, "", ""]).encode("latin-1")


async def read_head(reader: asyncio.StreamReader) -> HttpHead:
    """Read the start line and headers. Raises ValueError if they are not HTTP, and IncompleteReadError at EOF."""
    lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
    first = [*lines[0].split(" ", 2), ""]  # a response may lack the reason
    pairs = [line.partition(":") for line in lines[1:] if line]
    if len(first) < 3 or not all(name and colon and name == name.strip() for name, colon, _ in pairs):
        raise ValueError("not HTTP")
    return HttpHead((first[0], first[1], first[2]), tuple((name, value.strip()) for name, _, value in pairs))


class Tunnel:
    def __init__(self, connection: Connection, *, keepalive_seconds: float = 0.0) -> None:
        """A positive `keepalive_seconds` enables TCP keep-alive. Raises ConfigError if the connection has a proxy."""
        if connection.proxy:
            proxy = connection.proxy.rpartition("@")[2]
            raise ConfigError(f"the server is behind the proxy {proxy}, and this command connects only directly")
        self._connection = connection
        self._keepalive_seconds = min(ceil(keepalive_seconds), _KEEPALIVE_SECONDS_MAX)
        self._server = urlsplit(connection.servers[0])
        self._login: _Credentials | None = None
        self._login_lock = asyncio.Lock()  # a plugin that asks for a password must not run twice

    @property
    def host(self) -> str:
        return self._server.netloc

    @property
    def path(self) -> str:
        """The path in the server's URL, or ""."""
        return self._server.path.rstrip("/")

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, list[tuple[str, str]]]:
        """A connection, and the headers that identify the user. Raises OSError and ConfigError."""
        async with self._login_lock:
            login = await asyncio.to_thread(self._load_credentials)
        secure = self._server.scheme != "http"
        reader, writer = await asyncio.open_connection(
            self._server.hostname,
            self._server.port or (443 if secure else 80),
            ssl=self._tls_context(login.certificate) if secure else None,
            server_hostname=(self._connection.server_name or self._server.hostname) if secure else None,
        )
        if self._keepalive_seconds > 0:
            tcp = writer.get_extra_info("socket")
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            if sys.platform == "darwin":
                idle_option = socket.TCP_KEEPALIVE
            else:
                idle_option = socket.TCP_KEEPIDLE
            for option in (idle_option, socket.TCP_KEEPINTVL):
                tcp.setsockopt(socket.IPPROTO_TCP, option, self._keepalive_seconds)
        headers = list(self._connection.headers)
        if login.token:
            headers.append(("Authorization", f"Bearer {login.token}"))
        elif self._connection.basic:
            headers.append(("Authorization", f"Basic {b64encode(self._connection.basic.encode()).decode()}"))
        return reader, writer, headers

    def _load_credentials(self) -> _Credentials:
        found = self._connection
        if found.exec:
            now = datetime.now(UTC)
            if self._login is None or (self._login.expires and self._login.expires < now + _EXPIRY_MARGIN):
                self._login = _run_plugin(found.exec)
            return self._login
        token = read_file(found.token_file).decode().strip() if found.token_file else found.token
        return _Credentials(token, (found.certificate + b"\n" + found.key).decode() if found.certificate else "", None)

    def _tls_context(self, certificate: str) -> ssl.SSLContext:
        connection = self._connection
        context = unverified_context() if connection.insecure else client_context(ca_data=connection.ca.decode())
        if certificate:
            with NamedTemporaryFile("w") as file:  # the ssl module reads only files
                file.write(certificate)
                file.flush()
                context.load_cert_chain(file.name)
        return context


async def server_time(connection: Connection, timeout_seconds: float) -> datetime | None:
    """The time on the server's clock, if its responses state it. Raises OSError, EOFError, ValueError."""
    tunnel = Tunnel(connection)
    async with asyncio.timeout(timeout_seconds):
        reader, writer, identity = await tunnel.open()
        try:
            request = HttpHead(("GET", f"{tunnel.path}/livez", "HTTP/1.1"), tuple(identity))
            writer.write(request.with_headers([("Host", tunnel.host)]))
            date = (await read_head(reader)).get("date")
        finally:
            writer.transport.abort()
    return parsedate_to_datetime(date) if date else None


def _run_plugin(plugin: dict[str, Any]) -> _Credentials:
    """Run a credential plugin. Source: client-go `plugin/pkg/client/auth/exec`."""
    command = [plugin["command"], *plugin["arguments"]]
    environment = os.environ | dict(plugin["environment"]) | {"KUBERNETES_EXEC_INFO": plugin["info"]}
    stdin = None if plugin.get("interactive") else subprocess.DEVNULL
    try:
        answer = subprocess.run(command, env=environment, stdin=stdin, stdout=subprocess.PIPE, check=True)
        status = json.loads(answer.stdout)["status"]
    except (OSError, subprocess.CalledProcessError, ValueError, KeyError) as error:
        hint = f"\n{plugin['install_hint'].strip()}" if plugin["install_hint"] else ""
        raise ConfigError(f"the credential plugin {plugin['command']} failed: {error}{hint}") from None
    pair = [status.get("clientCertificateData"), status.get("clientKeyData")]
    expires = status.get("expirationTimestamp")
    return _Credentials(
        status.get("token") or "",
        "\n".join(pair) if all(pair) else "",
        parse_time(expires) if expires else None,
    )
