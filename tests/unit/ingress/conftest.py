"""An API in memory for the ingress."""

import time

import pytest
from knarr.ingress import trial
from knarr.kits.deadline import Deadline

from tests.support.memory_api import MemoryApi


@pytest.fixture
def api(monkeypatch):
    monkeypatch.setattr(trial, "Deadline", lambda seconds: Deadline(seconds, clock=time.monotonic))
    return MemoryApi()
