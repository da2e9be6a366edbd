"""Goal: while a volume's directory is gone, `up` gives no all-clear, and no command stops the pod that may hold the
only copy, unless that is confirmed. Method: hollow nodes, and a Node with the report that its agent would write."""

import pytest
from knarr.client import resources
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose import removal
from knarr.compose.deployed import Deployed
from knarr.compose.lifecycle import Lifecycle
from knarr.kits.objects import name_of, uid_of
from knarr.releasing.errors import ReleaseFailed
from knarr.volumes.conventions.directories import DIRECTORIES_ANNOTATION, DirectoryReport, format_reports

from tests.unit.compose.editors import become_editor
from tests.unit.compose.projects import volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session
from tests.unit.compose.test_up import SERVER
from tests.unit.compose.test_up import session as session

SERVICES = {"db": SERVER | {"volumes": [volume("data")]}, "web": SERVER}
ONLY_COPY = r"the directory of claim shop-\d+/data on node \S+ is missing, and pod db-\S+ may hold the only copy"


def database_pod(session):
    return next(each for each in session.stored.pods() if name_of(each).startswith("db-"))


@pytest.fixture
def pod(session):
    """The pod whose directory is gone."""
    session.up(SERVICES)
    assert session.change.doubt is None
    running = database_pod(session)
    name = session.stored.find("PersistentVolumeClaim", "data")["spec"]["volumeName"]
    reports = format_reports({name: DirectoryReport("absent", "/volumes/gone", name_of(running))})
    patch = {"metadata": {"annotations": {DIRECTORIES_ANNOTATION: reports}}}
    finish(session.stored.client.patch(resources.NODES, running["spec"]["nodeName"], patch))
    return running


@pytest.mark.parametrize("image", ["web:1", "web:2"])
def test_a_release_that_keeps_the_pod_is_not_known_to_work(session, pod, image):
    session.up(SERVICES | {"web": SERVER | {"image": image}})
    (unknown,) = session.change.doubt.unknowns
    assert unknown.type == "data-at-risk"
    assert "is missing" in unknown.message and "do not stop the pod yet" in unknown.message


@pytest.mark.parametrize("keys", [{"image": "web:2"}, {"scale": 0}, None])
def test_a_release_that_stops_the_pod_must_be_accepted(session, pod, keys):
    services = {"web": SERVER} | ({"db": SERVICES["db"] | keys} if keys else {})
    with pytest.raises(ReleaseFailed, match=ONLY_COPY) as refusal:
        session.up(services)
    assert refusal.value.hint.endswith("--accept data-lost")
    assert uid_of(database_pod(session)) == uid_of(pod)
    session.up(services, accept=["data-lost"])
    assert session.change.doubt is None


def test_a_user_of_one_namespace_cannot_stop_the_pod_either(session, pod):
    become_editor(session)
    with pytest.raises(ReleaseFailed, match=ONLY_COPY):
        session.up({"web": SERVER})
    with pytest.raises(Refusal, match=ONLY_COPY):
        removal.down(session.stored, None, session.show, 120)


def test_a_master_that_cannot_check_the_volumes_stops_both_up_and_down(session, monkeypatch):
    session.up(SERVICES)
    monkeypatch.setattr("knarr.releasing.missing_data.MISSING_PATH", "/knarr/v1/absent")
    session.up(SERVICES | {"web": SERVER | {"image": "web:2"}})
    assert [each.type for each in session.change.doubt.unknowns] == ["not-read"]
    with pytest.raises(ReleaseFailed, match=r"not checked: whether a pod that stops .* an earlier release"):
        session.up({"web": SERVER})
    with pytest.raises(Refusal, match="cannot check whether a pod holds the only copy"):
        removal.down(session.stored, None, session.show, 120)
    assert removal.down(session.stored, None, session.show, 120, is_confirmed=True) == ["data"]


@pytest.mark.parametrize("command", ["stop", "restart", "down"])
def test_a_command_that_stops_the_pod_must_be_confirmed(session, pod, command):
    def run(**options):
        if command == "down":
            return removal.down(session.stored, None, session.show, 120, **options)
        deployed = Deployed(session.stored, None)
        lifecycle = Lifecycle(deployed, session.show, session.warnings.append, 120)
        return getattr(lifecycle, command)(deployed.select([]), **options)

    before = [each["spec"] for each in session.stored.own("Deployment")]
    with pytest.raises(Refusal, match=ONLY_COPY):
        run()
    assert [each["spec"] for each in session.stored.own("Deployment")] == before
    run(is_confirmed=True)
    assert uid_of(pod) not in map(uid_of, session.stored.pods())
