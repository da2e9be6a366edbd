"""Goal: `up` starts no volume empty that had data, unless the user has removed that volume on purpose.
Method: hollow nodes, and made-up entries of their bins."""

import json
import time

import pytest
from knarr.apiserver.routes import deleted_volumes as route
from knarr.client import resources
from knarr.client.wire import finish
from knarr.compose import checks, removal
from knarr.compose.preparation import Prepared
from knarr.compose.request import Output, Request
from knarr.compose.up import Up
from knarr.planning.report import PlanReport
from knarr.releasing.errors import ReleaseFailed
from knarr.volumes.conventions.checks import DELETED_PATH

from tests.support.polling import eventually
from tests.unit.compose.editors import become_editor
from tests.unit.compose.projects import application, project, volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session
from tests.unit.compose.test_up import SERVER
from tests.unit.compose.test_up import session as session

STOPPED = {"db": {"scale": 0, "volumes": [volume("data")]}}
RUNNING = {"db": SERVER | {"volumes": [volume("data")]}}


def fill_bin(monkeypatch, session, reason, ages_seconds=(0,)):
    """Gives the bin entries of the volume `data`, and one of another namespace."""
    claim = f"{session.stored.namespace}/data"
    entries = [{"claim": claim, "reason": reason, "time": time.time() - age} for age in ages_seconds]
    entries.append({"claim": "other/logs", "reason": reason, "time": 0})
    monkeypatch.setattr(route, "_read_bins", lambda _: (entries, []))


@pytest.mark.parametrize("has_namespace", [False, True])
def test_data_in_the_bin_stops_the_release_only_after_the_deletion_of_its_namespace(
    session, monkeypatch, has_namespace
):
    services = {"db": {"scale": 0, "volumes": [volume("data", "/data"), volume("logs", "/logs")]}}
    if has_namespace:  # as after `down --volumes`
        checks.create_namespace(session.stored)
    fill_bin(monkeypatch, session, "deleted")
    if not has_namespace:
        with pytest.raises(ReleaseFailed, match=r"^the volume data: it would start empty.*`knarr undo ID`") as refusal:
            session.up(services)
        assert refusal.value.hint == "nothing was changed; if you mean this, accept it with --accept data-hidden"
        assert not checks.has_namespace(session.stored)
    assert session.up(services, accept=[] if has_namespace else ["data-hidden"]) == ["db creating"]
    assert "the volume data starts empty, but its earlier data is in the bin" in session.warnings[-1]


def test_a_bin_that_cannot_be_read_stops_only_a_release_that_creates_a_volume(session, cluster, monkeypatch):
    def fetch(*_, **__):
        if not answers:
            raise ConnectionRefusedError
        return json.dumps({"bin": answers})

    answers = []
    monkeypatch.setattr(route, "is_hollow", lambda _: False)
    monkeypatch.setattr(route, "annotations_of", lambda _: {"knarr.dev/bin-entries": "1"})
    monkeypatch.setattr(route, "fetch_from_agent", fetch)
    with pytest.raises(ReleaseFailed, match=r"^not checked: whether the bin has .* does not list its bin"):
        session.up(STOPPED)
    answers.append({"claim": f"{session.stored.namespace}/data", "reason": "deleted", "time": 0})
    with pytest.raises(ReleaseFailed, match="it would start empty"):
        session.up(STOPPED, accept=["not-read"])
    answers.clear()
    assert session.up(STOPPED, accept=["not-read"]) == ["db creating"]
    assert session.up(STOPPED) == ["db unchanged"]


def test_the_server_checks_the_bin_for_a_user_of_one_namespace_and_names_no_other_claim(session, monkeypatch):
    become_editor(session)
    fill_bin(monkeypatch, session, "deleted", [60])
    with pytest.raises(ReleaseFailed, match="it would start empty, although the bin has its data"):
        session.up(STOPPED)
    query = {"namespace": session.stored.namespace, "claims": "logs"}
    assert finish(session.stored.client.call("GET", DELETED_PATH, query))["claims"] == {}


def test_a_user_of_one_namespace_needs_no_flag_for_a_first_release_or_a_new_database(planning_session):
    session = planning_session
    become_editor(session)
    for image in ("db:1", "db:2"):
        session.up({"db": RUNNING["db"] | {"image": image}})
        assert (session.images(), session.change.doubt, session.warnings) == ({"db": image}, None, [])


def test_a_volume_that_was_lost_with_its_namespace_stops_the_release_until_it_is_given_up(session):
    stored = session.stored
    session.up(RUNNING)
    finish(stored.client.delete(resources.NAMESPACES, stored.namespace))
    eventually(lambda: stored.namespace not in str(finish(stored.client.list(resources.NAMESPACES))), 60)
    become_editor(session)
    with pytest.raises(ReleaseFailed, match="its namespace was deleted, and the bin does not have its data"):
        session.up(RUNNING)
    session.up(RUNNING, accept=["data-hidden"])
    removal.down(session.stored, lambda _: None, session.show, 120)
    session.warnings.clear()
    assert session.up(RUNNING) == ["db creating"]
    assert session.warnings == ["the volume data starts empty. Its earlier data was deleted, and is not in the bin"]


@pytest.mark.parametrize("has_namespace", [False, True])
def test_data_that_an_earlier_cluster_has_left_in_the_bin_stops_the_release(
    planning_session, monkeypatch, has_namespace
):
    """As after `knarr down --purge` without a terminal."""
    session = planning_session
    if has_namespace:
        checks.create_namespace(session.stored)
    fill_bin(monkeypatch, session, "discarded")
    with pytest.raises(ReleaseFailed, match=r"^the volume data: it would start empty.*`knarr volume restore shop-"):
        session.up({"db": {"scale": 0, "volumes": [volume("data")]}})


def test_data_of_a_deleted_namespace_stops_the_release_after_the_namespace_was_made_again(
    planning_session, monkeypatch
):
    """As after `up` of a service without volumes."""
    session = planning_session
    fill_bin(monkeypatch, session, "deleted", [60])
    checks.create_namespace(session.stored)
    services = {"db": {"scale": 0, "volumes": [volume("data")]}}
    with pytest.raises(ReleaseFailed, match=r"^the volume data: it would start empty.*`knarr volume restore shop-"):
        session.up(services)
    assert session.up(services, accept=["data-hidden"]) == ["db creating"]


@pytest.mark.parametrize(("name", "ages_seconds"), [("data", [0, 60]), ("logs", [60])])
def test_data_of_a_deleted_namespace_stops_no_volume_that_is_new_or_was_removed_since(
    planning_session, monkeypatch, name, ages_seconds
):
    session = planning_session
    checks.create_namespace(session.stored)
    fill_bin(monkeypatch, session, "deleted", ages_seconds)
    assert session.up({"db": {"scale": 0, "volumes": [volume(name)]}}) == ["db creating"]


@pytest.mark.parametrize(
    ("reason", "has_namespace", "is_hidden"),
    [("deleted", False, True), ("discarded", False, True), ("deleted", True, False), ("replaced", False, False)],
)
def test_a_volume_that_is_renamed_after_the_deletion_of_its_namespace_hides_data(
    session, monkeypatch, reason, has_namespace, is_hidden
):
    if has_namespace:  # as after `down --volumes`
        checks.create_namespace(session.stored)
    fill_bin(monkeypatch, session, reason)
    services = {"db": {"scale": 0, "volumes": [volume("renamed")]}}
    change = Up(session.stored, Prepared(application(services)), Request(project=project(services)), Output())
    change.note_earlier_data(session.stored.client)
    report = PlanReport(change="compose up", objects=(), workloads=(), harms=(), assumptions=(), unread=())
    harms = [f"{each.type} {each.name}: {each.message}" for each in change.review(report).harms]
    assert len(harms) == is_hidden
    assert all(each.startswith("data-hidden renamed: ") and "the volume data" in each for each in harms)
