"""Fixtures of the API tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench import objects
from bench.servers import Composed


@pytest.fixture
def composed(tmp_path: Path) -> Iterator[Composed]:
    """An `ApiServer` in its own process, with the namespace `bench`. It has no controllers."""
    with Composed(tmp_path / "composed", "127.0.0.22") as server:
        with server.connect() as client:
            objects.prepare_namespace(client)
        yield server
