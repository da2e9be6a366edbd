"""Goal: a release that could not go back does not stop its pod for a port that nothing opens. Method: hollow pods that
seem to listen on the ports that they declare. The ports are not HTTP, so no request is sent."""

from typing import Any

import pytest
from knarr.diagnosis.pod_facts import Listener
from knarr.releasing import ReleaseFailed
from knarr.releasing.survey import Survey

from tests.support import plans
from tests.unit.releasing.atomic import claim, client, cluster, database  # noqa: F401

UNRELATED = {"env": [{"name": "A", "value": "15433"}]}
PROBED = {"readinessProbe": {"tcpSocket": {"port": 5433}}}
SECRET = plans.core("Secret", "settings", stringData={"ADDRESS": ":5433"})


def listening(port: int, **container: Any) -> plans.Object:
    workload = database(1)
    (main,) = workload["spec"]["template"]["spec"]["containers"]
    main |= {"ports": [{"name": "main", "containerPort": port}], **container}
    return workload


@pytest.fixture
def release(client, monkeypatch):  # noqa: F811
    def listeners(_survey, pod):
        return [Listener("TCP", "0.0.0.0", number, False) for _, number, _ in pod.ports]

    def apply(*objects, **options):
        client.apply([service, *objects], atomic=True, watch=0, timeout=120, **options)

    plans.skip_plans(monkeypatch)
    monkeypatch.setattr(Survey, "is_reachable", lambda *_: True)
    monkeypatch.setattr(Survey, "listeners", listeners)
    service = plans.service("db", ports=[{"port": 5432, "targetPort": "main"}])
    apply(claim(client, "data"), listening(5432))
    return apply


@pytest.mark.parametrize("workload", [listening(5433, **UNRELATED), listening(5432, **UNRELATED, **PROBED)])
def test_a_port_that_no_changed_setting_mentions_stops_the_release(release, workload):
    with pytest.raises(ReleaseFailed, match=r"db listens on 0\.0\.0\.0:5432, .* port 5433") as refusal:
        release(workload)
    assert refusal.value.state == "unchanged"
    assert refusal.value.hint.endswith("--accept entrance")


@pytest.mark.parametrize(
    ("objects", "options"),
    [
        pytest.param([listening(5433, env=[{"name": "PORT", "value": "5433"}])], {}, id="variable"),
        pytest.param([SECRET, listening(5433, envFrom=[{"secretRef": {"name": "settings"}}])], {}, id="secret"),
        pytest.param([listening(5433, image="db:2")], {}, id="image"),
        pytest.param([listening(5433, **UNRELATED)], {"accept": ["entrance"]}, id="accepted"),
        pytest.param([listening(5433, **UNRELATED)], {"rollback": "always"}, id="goes-back"),
    ],
)
def test_a_port_may_move_with_a_reason(release, objects, options):
    release(*objects, **options)
