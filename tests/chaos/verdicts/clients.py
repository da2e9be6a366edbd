"""The clients of a copy. Each request writes a numbered record through an entrance, at one node after the other."""

import http.client
import itertools
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Protocol

from tests.chaos.verdicts.applications import Entrance
from tests.chaos.verdicts.judge import Observation, Response

PAUSE_SECONDS = 0.2
TIMEOUT_SECONDS = 15.0  # longer than a relay waits, so that its evidence arrives
# Without ACME, Traefik's certificate is self-signed.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE


def clock() -> str:
    """The time of day, as Events have it."""
    return time.strftime("%H:%M:%S", time.gmtime())


def get(entrance: Entrance, address: str, path: str) -> Response:
    url = f"{entrance.host or address}:{entrance.port}{path} at {address}, sent at {clock()}"
    sent_at = time.monotonic()
    with closing(http.client.HTTPConnection(entrance.host or address, entrance.port)) as connection:
        try:
            connection.sock = socket.create_connection((address, entrance.port), TIMEOUT_SECONDS)
            if entrance.port == http.client.HTTPS_PORT:
                connection.sock = TLS.wrap_socket(connection.sock, server_hostname=entrance.host)
            connection.request("GET", path)
            with connection.getresponse() as response:
                status, body = response.status, response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            status, body = 0, repr(error)
    return Response(url, status, body, sent_at, time.monotonic())


class Served(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def entrances(self) -> list[Entrance]: ...


class Clients:
    def __init__(self, copy: Served, addresses: Sequence[str]) -> None:
        self._copy = copy
        self._addresses = addresses
        self._numbers = itertools.count(1)
        self._acknowledged: set[str] = set()

    def check(self) -> Observation:
        """Write once by each way in, until one fails. If none does, look for all records."""
        seen = Observation()
        for entrance, address in itertools.product(self._copy.entrances, self._addresses):
            self._write(entrance, address, seen)
            if seen.failures:
                return seen
        for entrance in self._copy.entrances:
            seen.request_count += 1
            listing = get(entrance, self._addresses[0], "/list")
            if not listing.is_ok:
                seen.failures.append(listing)
            elif missing := self._acknowledged - set(listing.body.splitlines()):
                seen.losses.append((len(missing), listing))
        return seen

    @contextmanager
    def polling(self, seen: Observation, pause_seconds: float = PAUSE_SECONDS) -> Iterator[None]:
        has_ended = threading.Event()

        def poll(entrance: Entrance) -> None:
            addresses = itertools.cycle(self._addresses)
            while not has_ended.wait(pause_seconds):
                self._write(entrance, next(addresses), seen)

        with ThreadPoolExecutor() as pool:
            pollers = [pool.submit(poll, each) for each in self._copy.entrances]
            try:
                yield
            finally:
                has_ended.set()
            for each in pollers:
                each.result()

    def _write(self, entrance: Entrance, address: str, seen: Observation) -> None:
        record = f"{self._copy.name}-{next(self._numbers)}"
        response = get(entrance, address, f"/put/{record}")
        seen.request_count += 1
        if response.is_ok:
            self._acknowledged.add(record)
        else:
            seen.failures.append(response)
