"""Forwards local ports to a pod, in threads, so that it works with and without an event loop.

Each connection uses a WebSocket of its own, because servers of all versions support that. The protocol has no
half-close. So once the client has finished sending, the WebSocket is closed when the pod has been silent for a while.
"""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from knarr.client.errors import ApiError, BadRequest
from knarr.client.http import HttpClient
from knarr.client.wire import finish

_PROTOCOL: Final = "v4.channel.k8s.io"
_DATA: Final = 0
_PREAMBLE_BYTES: Final = 2  # both channels begin with the number of the port
_READ_BYTES: Final = 32 << 10
RESPONSE_SECONDS: Final = 10.0
"""How long the pod may be silent after the client has finished sending."""
WAITING_MAX: Final = 16
"""How many connections may wait that long. Each counts against its namespace's sessions on the node."""
CROWDED_RESPONSE_SECONDS: Final = 1.0
"""The time for further connections. It is what containerd allows for kubectl's connections."""


@dataclass(slots=True)
class _Output:
    """The progress of the pod's data on one connection."""

    silent_since: float | None = None  # None while data is being sent to the client
    ended: threading.Event = field(default_factory=threading.Event)

    def wait_for_silence(self, seconds: float) -> None:
        """Return once the pod has finished, or has sent nothing for `seconds`. Earlier silence does not count."""
        left = seconds
        while left > 0 and not self.ended.wait(left):
            since = self.silent_since
            left = seconds if since is None else since + seconds - time.monotonic()


async def check_access(http: HttpClient, path: str) -> None:
    """Raises ApiError if the pod is missing, or if the user may not use `path`, its `portforward` subresource."""
    with suppress(BadRequest):  # The server demands a WebSocket with a 400, but only after the access check.
        await http.request("GET", path)


def listen(address: str, port: int) -> socket.socket:
    """Open a listening socket. port 0: any free one. Raises OSError."""
    return socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)


class Forwarder:
    """Forwards the connections of a listener to a port of a pod. The callbacks run in other threads."""

    def __init__(
        self,
        http: HttpClient,  # the client must have a blocking wire
        path: str,  # the pod's subresource `portforward`
        port: int,
        listener: socket.socket,
        on_connection: Callable[[], None] = lambda: None,
        on_error: Callable[[str], None] = lambda _: None,  # gets the reason why a connection failed
    ) -> None:
        self._http, self._path, self._listener = http, f"{path}?ports={port}", listener
        self._on_connection, self._on_error = on_connection, on_error
        self._is_closed = False
        self._waiting = threading.Semaphore(WAITING_MAX)
        self._acceptor = _start_thread(self._accept)

    def close(self) -> None:
        """Accept no more connections. Open ones continue to their end."""
        self._is_closed = True
        self._listener.shutdown(socket.SHUT_RDWR)
        self._acceptor.join()
        self._listener.close()

    def _accept(self) -> None:
        while not self._is_closed:
            try:
                connection, _ = self._listener.accept()
            except ConnectionError:
                continue  # only that client is affected
            except OSError as error:
                return None if self._is_closed else self._on_error(str(error))
            self._on_connection()
            _start_thread(self._forward, connection)

    def _forward(self, connection: socket.socket) -> None:
        with connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                channels = self._call_blocking(self._http.transport.socket, self._path, _PROTOCOL)
            except ApiError as failure:
                return self._on_error(str(failure))
            output = _Output(time.monotonic())
            sender = _start_thread(self._send, connection, channels, output)
            error = self._receive(connection, channels, output)
            output.ended.set()
            with suppress(OSError):  # the client has reset the connection
                connection.shutdown(socket.SHUT_RDWR)
            self._call_blocking(channels.close)
            sender.join()
        if error:
            self._on_error(error)

    def _send(self, connection: socket.socket, channels: Any, output: _Output) -> None:
        """Copy the client's data to the pod. The pod may still respond after the client has finished."""
        with suppress(ApiError, OSError):
            while data := connection.recv(_READ_BYTES):
                self._call_blocking(channels.send, _DATA, data)
            if self._waiting.acquire(blocking=False):
                output.wait_for_silence(RESPONSE_SECONDS)
                self._waiting.release()
            else:
                output.wait_for_silence(CROWDED_RESPONSE_SECONDS)
        self._call_blocking(channels.close)

    def _receive(self, connection: socket.socket, channels: Any, output: _Output) -> str:
        """Copy the pod's data to the client. Returns the node's error if it could not connect, otherwise ""."""
        begun = set[int]()
        with suppress(ApiError, OSError):
            while (message := self._call_blocking(channels.next)) is not None:
                channel, data = message
                if channel not in begun:
                    begun.add(channel)
                    data = data[_PREAMBLE_BYTES:]
                if channel == _DATA:
                    output.silent_since = None
                    connection.sendall(data)
                    output.silent_since = time.monotonic()
                elif data:
                    return str(data, errors="replace")
        return ""

    def _call_blocking(self, method: Callable[..., Any], *arguments: Any) -> Any:
        return finish(self._http.wire.do(method, *arguments))


def _start_thread(work: Callable[..., None], *arguments: Any) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, name="knarr-port-forward", daemon=True)
    thread.start()
    return thread
