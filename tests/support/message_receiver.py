"""A receiver of notifications and heartbeats on loopback."""

import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Received(NamedTuple):
    method: str
    path: str
    headers: Message
    body: str


class Handler(BaseHTTPRequestHandler):
    server: MessageReceiver

    def respond(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"] or 0)).decode()
        self.server.requests.append(Received(self.command, self.path, self.headers, body))
        self.send_response(self.server.code)
        self.send_header("location", "/elsewhere")
        self.send_header("content-length", str(len(self.server.body)))
        self.end_headers()
        self.wfile.write(self.server.body)

    do_GET = do_POST = do_OPTIONS = do_CONNECT = respond

    def log_message(self, *_: Any) -> None:
        pass


class MessageReceiver(ThreadingHTTPServer):
    """code, body: its response to every request."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.code = 200
        self.body = b"OK"
        self.requests: list[Received] = []
        self.address = f"127.0.0.1:{self.server_port}"

    @property
    def messages(self) -> list[str]:
        return [each.body for each in self.requests if each.method == "POST"]


@contextmanager
def receiving_messages(tls: ssl.SSLContext | None = None) -> Iterator[MessageReceiver]:
    with MessageReceiver() as receiver:
        if tls is not None:
            receiver.socket = tls.wrap_socket(receiver.socket, server_side=True)
        thread = threading.Thread(target=receiver.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield receiver
        finally:
            receiver.shutdown()
            thread.join()
