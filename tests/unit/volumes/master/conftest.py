import pytest
from knarr.volumes.commands import password_command
from knarr.volumes.master import password

from tests.support.memory_api import MemoryApi
from tests.unit.volumes.master.world import World


@pytest.fixture
def world(tmp_path, monkeypatch):
    return World(tmp_path, monkeypatch)


@pytest.fixture(autouse=True)
def password_api(monkeypatch):
    """The API that the password's blocking requests see."""
    api = MemoryApi()
    monkeypatch.setattr(password, "call", api.admin_call)
    monkeypatch.setattr(password_command, "call", api.admin_call)
    return api
