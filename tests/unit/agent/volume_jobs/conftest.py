import pytest

from tests.unit.agent.volume_jobs.host import Host


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path, monkeypatch)
