"""An audit webhook on loopback."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Receiver

    def do_POST(self) -> None:
        sent, code = json.loads(self.rfile.read(int(self.headers["content-length"]))), self.server.code
        assert (sent["apiVersion"], sent["kind"]) == ("audit.k8s.io/v1", "EventList")
        assert self.path == "/events/"
        code = code if self.headers["authorization"] == "Bearer secret" else 401
        self.server.events += sent["items"] if code == 200 else []
        self.send_response(code)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Receiver(ThreadingHTTPServer):
    """code: its response. events: those that it has accepted."""

    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.code, self.events, self.kubeconfig = 200, [], directory / "webhook.yaml"
        (directory / "token").write_text("secret\n")
        self.kubeconfig.write_text(f"""
            apiVersion: v1
            kind: Config
            current-context: c
            contexts: [{{name: c, context: {{cluster: k, user: u}}}}]
            clusters: [{{name: k, cluster: {{server: "http://127.0.0.1:{self.server_port}/events/"}}}}]
            users: [{{name: u, user: {{tokenFile: token}}}}]
        """)

    def has(self, audit_id: str) -> bool:
        return any(event["auditID"] == audit_id for event in self.events)


@contextmanager
def receiving(directory: Path) -> Iterator[Receiver]:
    with Receiver(directory) as receiver:
        thread = threading.Thread(target=receiver.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield receiver
        finally:
            receiver.shutdown()
            thread.join()
