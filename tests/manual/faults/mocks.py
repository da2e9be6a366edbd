"""The servers outside of a cluster: the receiver of its notifications, and its upstream DNS server."""

import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler, BaseServer, UDPServer
from typing import Any, NamedTuple

DNS_HEADER_BYTES = 12
TYPE_A = 1
ANSWER, NO_SUCH_NAME = 0x8180, 0x8183  # the flags of a response


class Message(NamedTuple):
    time: float  # monotonic
    sender: str
    text: str


class _MessageHandler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.messages.append(Message(time.monotonic(), self.client_address[0], text))
        self.do_HEAD()

    def do_HEAD(self) -> None:
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Receiver(ThreadingHTTPServer):
    """Accepts every message."""

    def __init__(self, address: str) -> None:
        super().__init__((address, 0), _MessageHandler)
        self.url = f"http://{address}:{self.server_port}/messages"
        self.messages: list[Message] = []

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # The base class would also look up the address's name.
        self.server_port = self.socket.getsockname()[1]


class _QueryHandler(BaseRequestHandler):
    server: Upstream

    def handle(self) -> None:
        query, connection = self.request
        if self.server.is_dead:
            return
        question = query[DNS_HEADER_BYTES : query.index(b"\0", DNS_HEADER_BYTES) + 5]
        record_type = int.from_bytes(question[-4:-2])
        exists = any(question[:-4].endswith(each) for each in self.server.zones)
        records = []
        if exists and record_type == TYPE_A:
            name = 0xC000 | DNS_HEADER_BYTES  # a pointer to the question's name
            address = socket.inet_aton(connection.getsockname()[0])
            records.append(struct.pack("!HHHIH4s", name, TYPE_A, 1, 1, len(address), address))
        header = query[:2] + struct.pack("!5H", ANSWER if exists else NO_SUCH_NAME, 1, len(records), 0, 0)
        connection.sendto(b"".join([header, question, *records]), self.client_address)


class Upstream(UDPServer):
    """Resolves every name in `zones` to its own address. is_dead: whether it ignores all queries."""

    def __init__(self, address: str) -> None:
        super().__init__((address, 53), _QueryHandler)
        self.is_dead = False
        self.zones = [b"\x07example\x03org\0"]  # as in a query


@contextmanager
def serving[Server: BaseServer](server: Server) -> Iterator[Server]:
    with server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
