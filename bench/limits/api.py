"""Requests over HTTP/1.1 to either side, as the administrator or as a ServiceAccount."""

import http.client
import json
import ssl
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

Object = dict[str, Any]

JSON = "application/json"
RBAC = "/apis/rbac.authorization.k8s.io/v1"


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    body: bytes | None = None
    content_type: str = JSON
    accept: str = JSON

    def dry_run(self) -> Request:
        return replace(self, path=f"{self.path}{'&' if '?' in self.path else '?'}dryRun=All")


def encode(body: object) -> bytes:
    return json.dumps(body, separators=(",", ":")).encode()


def post(path: str, name: str, metadata: Object | None = None, **fields: Any) -> Request:
    return Request("POST", path, encode(fields | {"metadata": {"name": name} | (metadata or {})}))


@dataclass(frozen=True)
class User:
    """token: empty for the administrator."""

    address: str
    port: int
    pki: Path
    token: str = ""


def tls_context(user: User) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=str(user.pki / "ca.crt"))
    if not user.token:
        context.load_cert_chain(user.pki / "admin.crt", user.pki / "admin.key")
    return context


class Session:
    """One connection."""

    def __init__(self, user: User, tls: ssl.SSLContext | None = None) -> None:
        self.user = user
        self.connection = http.client.HTTPSConnection(
            user.address, user.port, context=tls or tls_context(user), timeout=120
        )

    def send(self, request: Request) -> tuple[int, bytes]:
        """The code is 0 if the connection failed."""
        headers = {"Content-Type": request.content_type, "Accept": request.accept}
        headers |= {"Authorization": f"Bearer {self.user.token}"} if self.user.token else {}
        try:
            self.connection.request(request.method, request.path, request.body, headers)
            response = self.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return 0, repr(error).encode()

    def require(self, request: Request) -> bytes:
        """Waits for new kinds, accounts and roles to take effect. Raises RuntimeError if the request fails."""
        deadline = time.monotonic() + 30
        while (response := self.send(request))[0] in (401, 403, 404) and time.monotonic() < deadline:
            time.sleep(0.1)
        if not 200 <= response[0] < 300:
            raise RuntimeError(f"{request.method} {request.path[:200]}: {response[0]} {response[1][:500]!r}")
        return response[1]

    def tenant(self, namespace: str) -> User:
        """Creates a namespace, and a user who may do everything in it."""
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        rules = [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]
        subjects = [{"kind": "ServiceAccount", "name": "user", "namespace": namespace}]
        role = {"kind": "Role", "name": "user"}
        self.require(post("/api/v1/namespaces", namespace))
        self.require(post(accounts, "user"))
        self.require(Request("GET", f"{accounts}/default"))
        self.require(post(f"{RBAC}/namespaces/{namespace}/roles", "user", rules=rules))
        self.require(post(f"{RBAC}/namespaces/{namespace}/rolebindings", "user", roleRef=role, subjects=subjects))
        response = self.require(post(f"{accounts}/user/token", "user", spec={}))
        return replace(self.user, token=json.loads(response)["status"]["token"])

    def close(self) -> None:
        self.connection.close()
