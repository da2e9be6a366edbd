"""Plain connections to the API server, for `proxy`, which passes requests on as they are.

All other commands use knarr.client, which speaks HTTP itself. This only opens a connection, and knows the headers that
prove who the user is.
"""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import subprocess
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from knarr.client.kubeconfig import Connection
from knarr.kubectl.errors import CommandError

_EXPIRY_MARGIN: Final = timedelta(seconds=10)


class _Login(NamedTuple):
    """What a credential plugin has answered. certificate: with its key, as PEM, or ""."""

    token: str
    certificate: str
    expires: datetime | None


class Upstream:
    def __init__(self, connection: Connection) -> None:
        """Raises CommandError for a server that can only be reached through a proxy."""
        if connection.proxy:
            raise CommandError(f"the server is behind {connection.proxy}, and this command connects only directly")
        self._connection = connection
        self._server = urlsplit(connection.servers[0])
        self._login: _Login | None = None
        self._turn = asyncio.Lock()  # a plugin that asks for a password must not run twice

    @property
    def host(self) -> str:
        return self._server.netloc

    @property
    def path(self) -> str:
        """The path in the server's URL, or ""."""
        return self._server.path.rstrip("/")

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, list[tuple[str, str]]]:
        """A connection, and the headers that identify the user. Raises OSError and CommandError."""
        async with self._turn:
            login = await asyncio.to_thread(self._log_in)
        secure = self._server.scheme != "http"
        reader, writer = await asyncio.open_connection(
            self._server.hostname,
            self._server.port or (443 if secure else 80),
            ssl=self._context(login.certificate) if secure else None,
            server_hostname=(self._connection.server_name or self._server.hostname) if secure else None,
        )
        headers = list(self._connection.headers)
        if login.token:
            headers.append(("Authorization", f"Bearer {login.token}"))
        elif self._connection.basic:
            headers.append(("Authorization", f"Basic {b64encode(self._connection.basic.encode()).decode()}"))
        return reader, writer, headers

    def _log_in(self) -> _Login:
        found = self._connection
        if found.exec:
            now = datetime.now(UTC)
            if self._login is None or (self._login.expires and self._login.expires < now + _EXPIRY_MARGIN):
                self._login = _ask(found.exec)
            return self._login
        token = Path(found.token_file).read_text().strip() if found.token_file else found.token
        return _Login(token, (found.certificate + b"\n" + found.key).decode() if found.certificate else "", None)

    def _context(self, certificate: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=self._connection.ca.decode() or None)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would reject CAs that Go accepts
        if self._connection.insecure:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if certificate:
            with NamedTemporaryFile("w") as file:  # the ssl module reads only files
                file.write(certificate)
                file.flush()
                context.load_cert_chain(file.name)
        return context


def _ask(plugin: dict[str, Any]) -> _Login:
    """Run a credential plugin. Source: client-go `plugin/pkg/client/auth/exec`."""
    command = [plugin["command"], *plugin["arguments"]]
    environment = os.environ | dict(plugin["environment"]) | {"KUBERNETES_EXEC_INFO": plugin["info"]}
    stdin = None if plugin.get("interactive") else subprocess.DEVNULL
    try:
        answer = subprocess.run(command, env=environment, stdin=stdin, stdout=subprocess.PIPE, check=True)
        status = json.loads(answer.stdout)["status"]
    except (OSError, subprocess.CalledProcessError, ValueError, KeyError) as error:
        hint = f"\n{plugin['install_hint'].strip()}" if plugin["install_hint"] else ""
        raise CommandError(f"the credential plugin {plugin['command']} failed: {error}{hint}") from None
    pair = [status.get("clientCertificateData"), status.get("clientKeyData")]
    expires = status.get("expirationTimestamp")
    return _Login(
        status.get("token") or "",
        "\n".join(pair) if all(pair) else "",
        datetime.fromisoformat(expires) if expires else None,
    )
