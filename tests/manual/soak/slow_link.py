"""A slow link between a client and the server, which may also break."""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

PIECE_BYTES = 32 << 10


class SlowLink:
    """Relays the connections to `port` on loopback. It pauses for each PIECE_BYTES that the server sends, and breaks
    for good after `bytes_max`."""

    def __init__(self, server: tuple[str, int], pause_seconds: float, bytes_max: float = float("inf")) -> None:
        self._server = server
        self._pause_seconds = pause_seconds
        self._bytes_left = bytes_max
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        _start(self._accept)

    def close(self) -> None:
        _shut_down(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                _start(self._relay, self._listener.accept()[0])

    def _relay(self, client: socket.socket) -> None:
        with client, socket.socket() as server:
            server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, PIECE_BYTES)
            server.connect(self._server)
            sender = _start(self._send, client, server)
            with suppress(OSError):
                while self._bytes_left > 0 and (data := server.recv(int(min(PIECE_BYTES, self._bytes_left)))):
                    self._bytes_left -= len(data)
                    client.sendall(data)
                    time.sleep(self._pause_seconds * len(data) / PIECE_BYTES)
            if self._bytes_left <= 0:
                _shut_down(self._listener)
                _shut_down(client)
            with suppress(OSError):  # Closing both directions could discard what the client has not read yet.
                client.shutdown(socket.SHUT_WR)
            sender.join()

    def _send(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := client.recv(PIECE_BYTES):
                with suppress(OSError):  # The server has left, but its last bytes may still be on their way.
                    server.sendall(data)
        _shut_down(server)


def _shut_down(link: socket.socket) -> None:
    with suppress(OSError):
        link.shutdown(socket.SHUT_RDWR)


def _start(work: Callable[..., None], *arguments: Any) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread
