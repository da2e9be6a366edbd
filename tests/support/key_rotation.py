"""What the tests of key rotations share: hosts that join, copies of credentials, and connections that stay open."""

import base64
import http.client
import json
import shutil
import ssl
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.support.clusters import KNARR, Cluster, Done, run
from tests.support.polling import DEADLINE_SECONDS

NODE_PORT = 10250


def knarr(host: Cluster, *arguments: str) -> Done:
    return run(*getattr(host, "prefix", ()), KNARR, *arguments, "--data-dir", host.data_dir)


def succeeds(host: Cluster, *arguments: str) -> Done:
    done = knarr(host, *arguments)
    assert done.code == 0, done
    return done


def join(master: Cluster, host: Cluster, *flags: str) -> None:
    """Type what `knarr token create` prints on the other host."""
    words = succeeds(master, "token", "create", "--print-join-command", *flags).out.split()[1:]
    own = ("--node-name", host.node, "--node-ip", host.address, "--port", str(host.port), "--runtime", host.runtime)
    succeeds(host, *words, *own)


def stage(master: Cluster) -> tuple[str | None, list[str]]:
    """The stage, and the names of those that have not followed it."""
    found = json.loads(succeeds(master, "keys", "status", "-o", "json").out)
    return found["stage"], [each["name"] for each in found["behind"]]


def token_of(secret: dict) -> str:
    return base64.b64decode(secret.get("data", {}).get("token", "")).decode()


@dataclass
class Caller:
    """A client that keeps the CA and the credentials that it was made with."""

    context: ssl.SSLContext
    token: str = ""

    @classmethod
    def of(cls, host: Cluster, user: str = "", token: str = "") -> Caller:
        pki = host.data_dir / "pki"
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        if user:
            context.load_cert_chain(pki / f"{user}.crt", pki / f"{user}.key")
        return cls(context, token)

    def open(self, host: Cluster, path: str, port: int = 0) -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection(
            host.address, port or host.port, context=self.context, timeout=DEADLINE_SECONDS
        )
        headers = {"Connection": "close"} | ({"Authorization": f"Bearer {self.token}"} if self.token else {})
        connection.request("GET", path, headers=headers)
        return connection.getresponse()

    def code(self, host: Cluster, path: str = "/api", port: int = 0) -> int:
        with self.open(host, path, port) as response:
            return response.status

    def watch(self, host: Cluster, path: str = "/api/v1/services") -> http.client.HTTPResponse:
        response = self.open(host, f"{path}?watch=true")
        assert response.status == 200, response.read()
        return response


def await_end(watch: http.client.HTTPResponse) -> None:
    """Read until the server closes the connection. Raises TimeoutError if it does not."""
    with watch, suppress(http.client.IncompleteRead, ConnectionError, ssl.SSLError):
        watch.read()


def copied(host: Cluster, name: str, directory: Path) -> Path:
    """A copy of one of a host's certificates, with its key beside it."""
    for suffix in ("crt", "key"):
        shutil.copy(host.data_dir / "pki" / f"{name}.{suffix}", directory)
    return directory / f"{name}.crt"
