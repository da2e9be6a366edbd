"""An aggregated API server for tests. Like those built on k8s.io/apiserver, it accepts only the front proxy whose CA is
in the ConfigMap extension-apiserver-authentication."""

import base64
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from knarr.cluster.pki import host_certificates
from knarr.kits.crypto.certificates import CertificateSpec

Object = dict[str, Any]
SERVICE = "aggregated"


class Seen(NamedTuple):
    method: str
    target: str
    headers: list[tuple[str, str]]
    body: bytes
    common_name: str


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def handle(self) -> None:
        with suppress(OSError):  # a rejected handshake, or a client that has gone
            self.connection.do_handshake()
            super().handle()

    def dispatch(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        subject = dict(pair for name in self.connection.getpeercert()["subject"] for pair in name)
        headers = [(name.lower(), value) for name, value in self.headers.items()]
        self.server.seen.append(Seen(self.command, self.path, headers, body, subject["commonName"]))
        found = self.server.paths.get(urlsplit(self.path).path)
        if callable(found):
            found(self)
        else:
            self.respond(404 if found is None else 200, found or {})

    do_GET = do_POST = do_DELETE = dispatch

    def respond(self, code: int, document: Object, **headers: str) -> None:
        body = json.dumps(document).encode()
        self.send_response(code)
        for name, value in ({"content_type": "application/json", "content_length": str(len(body))} | headers).items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)

    def stream(self, events: Iterator[Object]) -> None:
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        for event in events:
            line = json.dumps(event).encode() + b"\n"
            self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *arguments: Any) -> None:
        pass


class Backend(ThreadingHTTPServer):
    """paths: a document, or a function that responds."""

    def __init__(self, directory: Path, front_proxy_ca: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.paths: dict[str, Object | Callable[[Handler], None]] = {}
        self.seen: list[Seen] = []
        self.ended = threading.Event()
        authority, key = host_certificates.ensure_authority(directory)
        host_certificates.ensure_certificate(
            directory, CertificateSpec("serving", SERVICE, names=(f"{SERVICE}.default.svc",)), authority, key
        )
        self.ca_bundle = base64.b64encode((directory / "ca.crt").read_bytes()).decode()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "serving.crt", directory / "serving.key")
        context.load_verify_locations(cadata=front_proxy_ca)
        context.verify_mode = ssl.CERT_REQUIRED
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def api_service(self, group: str, version: str = "v1", **spec: Any) -> Object:
        service = {"namespace": "default", "name": SERVICE, "port": self.server_port}
        priorities = {"groupPriorityMinimum": 100, "versionPriority": 10}
        return {
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": {"name": f"{version}.{group}"},
            "spec": {"group": group, "version": version, "service": service, "caBundle": self.ca_bundle, **priorities}
            | spec,
        }

    def requests_for(self, path: str) -> list[Seen]:
        return [each for each in self.seen if urlsplit(each.target).path == path]


@contextmanager
def serving(directory: Path, client: Any) -> Iterator[Backend]:
    """A backend, and the Service that leads to it. Endpoints may not be on loopback, so it is an ExternalName."""
    trust = client.get("configmap", "extension-apiserver-authentication", namespace="kube-system")["data"]
    spec = {"type": "ExternalName", "externalName": "127.0.0.1"}
    client.create({"apiVersion": "v1", "kind": "Service", "metadata": {"name": SERVICE}, "spec": spec})
    with Backend(directory, trust["requestheader-client-ca-file"]) as backend:
        thread = threading.Thread(target=backend.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield backend
        finally:
            backend.ended.set()
            backend.shutdown()
            thread.join()
