import pytest

from tests.unit.volumes.node.jobs.host import Host


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path, monkeypatch)
