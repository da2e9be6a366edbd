"""Goal: no command of Compose waits for a container that cannot come, or for a pod that cannot stop.
Method: hollow nodes. Each wait has far more time than the test, so only a refusal can end it."""

import pytest
from knarr.client import resources
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose import removal, silent_nodes
from knarr.compose.deployed import Deployed
from knarr.compose.lifecycle import Lifecycle
from knarr.compose.one_off import OneOff
from knarr.kits.deadline import Deadline
from knarr.kits.objects import name_of

from tests.support.plans import skip_plans
from tests.support.polling import eventually
from tests.unit.compose.projects import component, volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session

SERVER = {"healthcheck": {"test": ["CMD", "true"]}}
SECONDS = 3600


@pytest.fixture
def session(planning_session, monkeypatch):
    skip_plans(monkeypatch)
    monkeypatch.setattr("knarr.releasing.symptoms._PATIENCE_SECONDS", 0)
    monkeypatch.setattr("knarr.releasing.switching._STALL_SECONDS", 0.1)
    return planning_session


def act(session, action, **options):
    deployed = Deployed(session.stored, None)
    action(Lifecycle(deployed, lambda *_: None, session.warnings.append, SECONDS), deployed.select([]), **options)


def forbid_pods(session):
    quota = {"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}}
    client, namespace = session.stored.client, session.stored.namespace
    finish(client.create(resources.RESOURCE_QUOTAS, quota, namespace))
    eventually(lambda: finish(client.get(resources.RESOURCE_QUOTAS, "none", namespace)).get("status"))


def test_start_fails_if_the_pod_fits_on_no_node(session):
    session.up({"web": SERVER})
    act(session, Lifecycle.stop, is_confirmed=True)
    patch = {"spec": {"template": {"spec": {"nodeSelector": {"disk": "none"}}}}}
    session.stored.patch(session.stored.find("Deployment", "web"), patch)
    with pytest.raises(Refusal, match="web fits on no node"):
        act(session, Lifecycle.start)


def test_restart_and_run_fail_if_the_server_rejects_their_pods(session):
    session.up({"web": SERVER})
    forbid_pods(session)
    with pytest.raises(Refusal, match=r"web cannot create its pods: .*exceeded quota"):
        act(session, Lifecycle.restart, is_confirmed=True)
    one_off = OneOff(session.stored, component({}), (), stdin=False, tty=False)
    with one_off.existing(), pytest.raises(Refusal, match=r"web cannot start: .*exceeded quota"):
        one_off.await_start(Deadline(SECONDS), session.warnings.append)


def make_unready(session):
    (pod,) = session.stored.pods()
    unready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    client, namespace = session.stored.client, session.stored.namespace
    finish(client.patch(resources.PODS, name_of(pod), unready, namespace, subresource="status"))
    return pod


def test_start_fails_when_the_health_check_has_had_its_time(session, monkeypatch):
    session.up({"web": SERVER})
    monkeypatch.setattr("knarr.compose.start_watch.HEALTH_SLACK_SECONDS", -SECONDS)
    make_unready(session)
    with pytest.raises(Refusal, match="web is unhealthy"):
        act(session, Lifecycle.start, until_healthy=True)


def test_stop_and_down_do_not_wait_for_a_pod_with_data_on_a_silent_node(session, monkeypatch):
    session.up({"db": SERVER | {"volumes": [volume("data")]}})
    (pod,) = session.stored.pods()
    stuck = pod | {"metadata": pod["metadata"] | {"deletionTimestamp": "2027-01-01T00:00:00Z"}, "status": {}}
    monkeypatch.setattr(session.stored, "pods", lambda: [stuck])
    monkeypatch.setattr(session.stored, "remaining", lambda items: items)
    monkeypatch.setattr(silent_nodes, "is_silent", lambda *_: True)
    with pytest.raises(Refusal, match="db cannot stop, because the node"):
        act(session, Lifecycle.stop, is_confirmed=True)
    with pytest.raises(Refusal, match="db cannot stop, because the node"):
        removal.down(session.stored, None, session.show, SECONDS, is_confirmed=True)


def test_down_does_not_wait_for_a_volume_that_another_pod_uses(session):
    session.up({"db": SERVER | {"volumes": [volume("data")]}})
    (pod,) = session.stored.pods()
    finish(
        session.stored.client.create(
            resources.PODS, {"metadata": {"name": "other"}, "spec": pod["spec"]}, session.stored.namespace
        )
    )
    with pytest.raises(Refusal, match="the volume data is deleted only when the pod other has stopped"):
        removal.down(session.stored, lambda _: None, session.show, SECONDS, is_confirmed=True)
