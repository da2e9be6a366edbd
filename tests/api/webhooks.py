"""A webhook for admission on loopback. It remembers what it was asked, and answers what a test says."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign

Review = dict[str, Any]
# from the request of a review to its response; None: HTTP 500
Answer = Callable[[Review], dict[str, Any] | None]


def allow(_: Review) -> dict[str, Any]:
    return {"allowed": True}


def deny(message: str) -> Answer:
    return lambda _: {"allowed": False, "status": {"message": message}}


def change(*operations: dict[str, Any]) -> Answer:
    patch = base64.b64encode(json.dumps(operations).encode()).decode()
    return lambda _: {"allowed": True, "patchType": "JSONPatch", "patch": patch}


def slow(seconds: float) -> Answer:
    def answer(_: Review) -> dict[str, Any]:
        time.sleep(seconds)
        return {"allowed": True}

    return answer


class Webhook:
    def __init__(self, url: str, ca: str) -> None:
        self.url = url
        self.ca = ca
        self.answers: dict[str, Answer] = {}
        self.codes: dict[str, int] = {}  # by path, instead of 200
        self.asked: list[tuple[str, Review]] = []

    def on(self, path: str, answer: Answer) -> dict[str, Any]:
        """Answer at a path. Returns the `clientConfig` for it."""
        self.answers[path] = answer
        return {"url": f"{self.url}{path}", "caBundle": self.ca}

    def paths(self) -> list[str]:
        return [path for path, _ in self.asked]


@contextmanager
def serving(folder: Path, self_signed: tuple[bytes, bytes] | None = None) -> Iterator[Webhook]:
    """self_signed: a certificate and its key, which replace the CA and the certificate that it signs."""
    authority, ca_key = ensure_authority(folder)
    key = make_key()
    leaf = sign(
        CertificateSpec("webhook", "webhook", names=("127.0.0.1", "hook.webhooks.svc")),
        key.public_key(),
        authority,
        ca_key,
    )
    chain = folder / "webhook.pem"
    chain.touch(mode=0o600)
    chain.write_bytes(b"".join(self_signed) if self_signed else leaf.public_bytes(PEM) + pem_of_key(key))

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            path = self.path.split("?")[0]
            made.asked.append((path, review))
            answer = made.answers[path](review["request"])
            body = b"out of order"
            if answer is not None:
                head = {"apiVersion": review["apiVersion"], "kind": review["kind"]}
                body = json.dumps(head | {"response": {"uid": review["request"]["uid"]} | answer}).encode()
            self.send_response(500 if answer is None else made.codes.get(path, 200))
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Content-Type", "text/plain" if answer is None else "application/json")
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    ca = base64.b64encode(self_signed[0] if self_signed else authority.public_bytes(PEM)).decode()
    made = Webhook(f"https://127.0.0.1:{server.server_port}", ca)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield made
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
