"""A TCP load balancer, by which the scenario's own requests reach the masters. The nodes do not use it."""

import socket
import threading
from collections.abc import Sequence
from contextlib import suppress

from bench.scale.hosts import Master

CONNECT_SECONDS = 5
CHUNK_BYTES = 1 << 18


class Balancer:
    """Sends each new connection to the first of `masters` that accepts it. It lasts as long as this process."""

    def __init__(self, masters: Sequence[Master]) -> None:
        self.masters = masters
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._open: dict[socket.socket, Master] = {}
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect_from(self, master: Master) -> None:
        for connection in [each for each, target in self._open.copy().items() if target == master]:
            with suppress(OSError):  # It has ended meanwhile.
                connection.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._relay, args=(self._listener.accept()[0],), daemon=True).start()

    def _relay(self, client: socket.socket) -> None:
        with client:
            for master in self.masters:
                try:
                    server = socket.create_connection((master.address, master.port), CONNECT_SECONDS)
                except OSError:
                    continue
                with server:
                    self._open[server] = master
                    _copy_both_ways(client, server)
                    del self._open[server]
                return


def _copy_both_ways(client: socket.socket, server: socket.socket) -> None:
    for each in (client, server):
        each.settimeout(None)
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    requests = threading.Thread(target=_copy, args=(client, server), daemon=True)
    requests.start()
    _copy(server, client)
    requests.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
