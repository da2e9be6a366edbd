"""An API in memory for the ingress, whose modules use the virtual clock of memory_api.py."""

import pytest
from knarr.cluster.ingress import fault_events, issuer, monitor, readiness, trial
from knarr.cluster.manifests import apply
from knarr.kits.deadline import Deadline

from tests.unit.cluster.memory_api import LOOP_TIME, MemoryApi, loop_time


@pytest.fixture
def api(monkeypatch):
    for module in (apply, fault_events, issuer, monitor, readiness):
        monkeypatch.setattr(module, "time", LOOP_TIME)
    monkeypatch.setattr(trial, "Deadline", lambda seconds: Deadline(seconds, clock=loop_time))
    return MemoryApi()
