"""A client of PostgreSQL that inserts rows without end, and records which of them were acknowledged."""

import select
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.manual.operators.images import postgres_home
from tests.support.hosts import HostCluster

TIMEOUT_SECONDS = 5
ROW_SECONDS = 0.1
RECONNECT_SECONDS = 0.5


class Writer:
    """It runs on a host, and keeps its connection for as long as that answers. The table is `orders (id text)`.

    acknowledged: the time of each acknowledgement, by the row's id."""

    def __init__(self, host: HostCluster, uri: str) -> None:
        self.host = host
        self.acknowledged: dict[str, float] = {}
        self._uri = uri
        self._sent = 0
        self._stop = threading.Event()

    @contextmanager
    def running(self) -> Iterator[Writer]:
        thread = threading.Thread(target=self._write_until_stopped)
        thread.start()
        try:
            yield self
        finally:
            self._stop.set()
            thread.join()

    def times_since(self, start: float) -> list[float]:
        return [moment for moment in list(self.acknowledged.values()) if moment >= start]

    def _write_until_stopped(self) -> None:
        while not self._stop.wait(RECONNECT_SECONDS):
            with self._session() as psql, suppress(BrokenPipeError):
                while not self._stop.wait(ROW_SECONDS) and self._insert(psql):
                    pass

    @contextmanager
    def _session(self) -> Iterator[subprocess.Popen[bytes]]:
        enter = ("nsenter", f"--net=/run/netns/{self.host.namespace}")
        command = (*enter, postgres_home() / "bin" / "psql", "-XAtq", "--set=ON_ERROR_STOP=1", self._uri)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        with subprocess.Popen(command, bufsize=0, **pipes) as psql:
            try:
                yield psql
            finally:
                psql.kill()  # SIGINT would cancel the wait for a replica, and PostgreSQL reports that as a commit.

    def _insert(self, psql: subprocess.Popen[bytes]) -> bool:
        """Returns whether the row was acknowledged. psql prints its id only after the commit."""
        self._sent += 1
        row = f"{self.host.node}/{self._sent}"
        psql.stdin.write(f"INSERT INTO orders VALUES ('{row}') RETURNING id;\n".encode())
        has_answer = select.select([psql.stdout], [], [], TIMEOUT_SECONDS)[0]
        if not has_answer or psql.stdout.readline() != f"{row}\n".encode():
            return False
        self.acknowledged[row] = time.monotonic()
        return True
