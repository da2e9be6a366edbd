"""A client that writes all the time, to find pauses and lost writes."""

import json
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from typing import Any, NamedTuple
from urllib.parse import urlencode

from knarr.client.pages import read_items

from tests.support.http2 import Connection

WRITE_SECONDS = 0.05
CHECK_SECONDS = 120  # for a page of the last checks, if the masters have not recovered
PROBE = "/api/v1/namespaces/default/configmaps"


class Pause(NamedTuple):
    seconds: float
    began: float  # seconds after the beginning of the period


class Writer:
    """Writes 20 times a second, and records when each successful write began and ended."""

    def __init__(self, connect: Callable[..., Connection]) -> None:
        self.writes: list[tuple[float, float]] = []
        self._names: set[str] = set()
        self._connect = connect
        self._ended = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._run)
        thread.start()
        try:
            yield
        finally:
            self._ended.set()
            thread.join()

    def _run(self) -> None:
        body = json.dumps({"metadata": {"generateName": "probe-"}}).encode()
        while not self._ended.wait(WRITE_SECONDS):
            with suppress(OSError), self._connect() as connection:  # the pause in `writes` shows the failure
                while not self._ended.is_set():
                    began = time.monotonic()
                    status, created = connection.request("POST", PROBE, body)[:2]
                    if status == 201:
                        self.writes.append((began, time.monotonic()))
                        self._names.add(json.loads(created)["metadata"]["name"])
                    time.sleep(WRITE_SECONDS)

    def count_lost(self) -> int:
        """The acknowledged writes that the cluster no longer has."""
        with self._connect(timeout=CHECK_SECONDS) as connection:
            return len(self._names - {each["metadata"]["name"] for each in list_items(connection, PROBE)})

    def longest_pause(self, since: float, until: float) -> Pause:
        ends = [since, *(ended for _, ended in self.writes if since < ended < until), until]
        return max(Pause(later - earlier, earlier - since) for earlier, later in pairwise(ends))


def list_items(connection: Connection, path: str, **query: str) -> Iterable[Any]:
    def get(page: dict[str, str]) -> Any:
        return json.loads(connection.request("GET", f"{path}?{urlencode(page)}")[1])

    return read_items(get, query)
