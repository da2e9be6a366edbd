"""The requests that these benchmarks share."""

import json
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import urlencode

from bench.harness.results import Unavailable
from tests.support.http2 import Connection, Request

IN_FLIGHT = 32
SETTLE_SECONDS = 11
"""Longer than the server waits before it compresses and writes what it has recorded."""


def send(client: Connection, requests: Iterable[Request]) -> None:
    outcome = client.many(requests, IN_FLIGHT)
    assert not outcome.failed, outcome.first_error


def read_history(client: Connection, filters: Mapping[str, str]) -> list[Any]:
    """All pages. Raises Unavailable if the history has a gap, because work that was skipped would look cheap."""
    changes, before = [], 0
    while True:
        code, body = client.request("GET", f"/knarr/v1/history?{urlencode({**filters, 'before': before})}")
        assert code == 200, body
        page = json.loads(body)
        if page["gaps"]:
            raise Unavailable(f"the history has gaps: {page['gaps']}")
        changes += page["changes"]
        if not (before := page["next"]):
            return changes
