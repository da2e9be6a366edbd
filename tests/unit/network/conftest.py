"""The fakes that the network's loops run against."""

import pytest

from tests.unit.network.fakes.api import NetworkApi
from tests.unit.network.fakes.host import FakeHost, current_host, install


@pytest.fixture
def host(tmp_path, monkeypatch):
    """The host 192.0.2.1/24."""
    made = FakeHost(tmp_path)
    install(monkeypatch, made)
    token = current_host.set(made)
    yield made
    current_host.reset(token)


@pytest.fixture
def api():
    return NetworkApi()
