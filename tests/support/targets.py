"""The cluster against which the API and client tests run, with functions for HTTP requests and kubectl.

It is knarr's own hollow cluster or, with TARGET_KUBECONFIG=FILE, any other one. With a kube-apiserver, the tests
prove that they expect the behavior of Kubernetes.
"""

import base64
import http.client
import json
import os
import select
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from tests.support.clusters import COMMAND_SECONDS, KUBECTL, Done, run
from tests.support.polling import DEADLINE_SECONDS, eventually


@dataclass
class Answer:
    """One HTTP response. headers: lower-case names."""

    code: int
    headers: dict[str, str]
    body: bytes
    warnings: list[str]

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def message(self) -> str:
        return str(self.json().get("message", ""))


class Target:
    """A cluster, from its administrator's kubeconfig. folder: for files that are created here."""

    def __init__(self, kubeconfig: Path, folder: Path, foreign: bool = False) -> None:
        self.kubeconfig = kubeconfig
        self.folder = folder
        self.foreign = foreign
        folder.mkdir(parents=True, exist_ok=True)
        config = json.loads(self.ok("config", "view", "--raw", "-o", "json"))
        cluster = config["clusters"][0]["cluster"]
        user = config["users"][0]["user"]
        self.url: str = cluster["server"]
        self.ca = self._file("ca.crt", cluster, "certificate-authority")
        self.cert = self._file("client.crt", user, "client-certificate")
        self.key = self._file("client.key", user, "client-key")
        parts = urlsplit(self.url)
        self.host, self.port = str(parts.hostname), int(parts.port or 443)
        self._connections: dict[bool, http.client.HTTPSConnection] = {}

    def _file(self, name: str, holder: Mapping[str, str], field: str) -> Path:
        if field in holder:
            return Path(holder[field])
        path = self.folder / name
        path.touch(mode=0o600)
        path.write_bytes(base64.b64decode(holder[f"{field}-data"]))
        return path

    def connect(self, certified: bool = True, timeout: float = DEADLINE_SECONDS) -> http.client.HTTPSConnection:
        """A new connection. certified: whether it uses the administrator's certificate."""
        context = ssl.create_default_context(cafile=str(self.ca))
        if certified:
            context.load_cert_chain(self.cert, self.key)
        return http.client.HTTPSConnection(self.host, self.port, context=context, timeout=timeout)

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def http(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        certified: bool = True,
        token: str = "",
    ) -> Answer:
        """Send one request, once. body: bytes are sent unchanged, anything else as JSON. token: used instead of the
        certificate."""
        certified = certified and not token
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        sent = {"Accept": "application/json"} | ({"Content-Type": "application/json"} if data is not None else {})
        sent |= headers or {}
        if token:
            sent["Authorization"] = f"Bearer {token}"
        connection = self._connections.pop(certified, None) or self.connect(certified)
        if connection.sock is not None and select.select([connection.sock], [], [], 0)[0]:
            connection.close()  # the server has closed it while it was idle; the request opens it again
        try:
            connection.request(method, path, body=data, headers=sent)
        except BrokenPipeError, ConnectionResetError, ssl.SSLEOFError:
            if not data:
                raise
            # A server may reject a body before all of it is sent. Its response can still be read.
        answer = connection.getresponse()
        content = answer.read()
        self._connections[certified] = connection
        return Answer(
            answer.status,
            {name.lower(): value for name, value in answer.getheaders()},
            content,
            answer.headers.get_all("Warning") or [],
        )

    def get(self, path: str) -> Any:
        answer = self.http("GET", path)
        assert answer.code == 200, answer.body
        return answer.json()

    def post(self, path: str, body: Any) -> Any:
        answer = self.http("POST", path, body)
        assert answer.code in (200, 201, 202), answer.body
        return answer.json()

    def kubectl(self, *arguments: str, stdin: str | None = None, timeout: float = COMMAND_SECONDS) -> Done:
        home = str(self.folder / "home")
        return run(KUBECTL, *arguments, stdin=stdin, timeout=timeout, KUBECONFIG=str(self.kubeconfig), HOME=home)

    def ok(self, *arguments: str, stdin: str | None = None, timeout: float = COMMAND_SECONDS) -> str:
        done = self.kubectl(*arguments, stdin=stdin, timeout=timeout)
        assert done.code == 0, f"kubectl {' '.join(arguments)}: {done.err}{done.out}"
        return done.out

    def namespace(self, name: str) -> str:
        """A new, empty namespace with its default ServiceAccount. If an earlier run left one with that name, it is
        deleted first."""
        path = f"/api/v1/namespaces/{name}"
        if self.http("DELETE", path).code != 404:
            eventually(lambda: self.http("GET", path).code == 404)
        self.post("/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        eventually(lambda: self.get(f"{path}/serviceaccounts/default"), step=0.02)
        eventually(lambda: self.get(f"{path}/configmaps/kube-root-ca.crt"), step=0.02)
        return name

    def drop(self, name: str) -> None:
        """Delete a namespace without waiting."""
        self.http("DELETE", f"/api/v1/namespaces/{name}")


def given(folder: Path) -> Target | None:
    """The cluster that the environment names."""
    path = os.environ.get("TARGET_KUBECONFIG")
    return Target(Path(path), folder, foreign=True) if path else None
