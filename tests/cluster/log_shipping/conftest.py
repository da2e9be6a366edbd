import pytest
from knarr.agent.log_store import shipping
from knarr.apiserver.log_search import victorialogs

from tests.cluster.log_shipping.receivers import Collector, Node, VictoriaLogs


@pytest.fixture(scope="module", autouse=True)
def short_pauses():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shipping, "POLL_SECONDS", 0.02)
        patch.setattr(shipping, "RETRY_SECONDS", (0.02, 0.1))
        patch.setattr(victorialogs, "POLL_SECONDS", 0.05)
        yield


@pytest.fixture
def node(tmp_path):
    made = Node(tmp_path / "node")
    yield made
    made.store.close()


@pytest.fixture
def collector(tmp_path):
    with Collector(tmp_path / "collector").running() as server:
        yield server


@pytest.fixture
def victoria(tmp_path):
    with VictoriaLogs(tmp_path / "victoria").running() as server:
        yield server
