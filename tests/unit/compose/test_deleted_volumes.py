"""Goal: `up` starts no volume empty while a bin has its data, unless the user has removed that volume on purpose.
Method: hollow nodes, and made-up entries of their bins."""

import itertools
import time
from unittest.mock import AsyncMock

import pytest
from knarr.client.errors import Forbidden
from knarr.compose import checks
from knarr.compose.preparation import Prepared
from knarr.compose.request import Output, Request
from knarr.compose.up import Up
from knarr.planning.report import PlanReport
from knarr.releasing.errors import ReleaseFailed
from knarr.undo.bin import Bins, DeletedClaims

from tests.unit.compose.projects import application, project, volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session
from tests.unit.compose.test_up import session as session


@pytest.mark.parametrize("has_namespace", [False, True])
def test_data_in_the_bin_stops_the_release_only_after_the_deletion_of_its_namespace(
    planning_session, monkeypatch, has_namespace
):
    async def deleted_claims(_bins, _seconds):
        return DeletedClaims(dict.fromkeys((f"{session.stored.namespace}/data", "other/logs"), time.time()), set(), [])

    session = planning_session
    monkeypatch.setattr(Bins, "deleted_claims", deleted_claims)
    services = {"db": {"scale": 0, "volumes": [volume("data", "/data"), volume("logs", "/logs")]}}
    if has_namespace:  # as after `down --volumes`
        checks.create_namespace(session.stored)
    else:
        with pytest.raises(ReleaseFailed, match=r"^the volume data: it would start empty.*`knarr undo`") as refusal:
            session.up(services)
        assert refusal.value.hint == "nothing was changed; if you mean this, accept it with --accept data-hidden"
        assert not checks.has_namespace(session.stored)
    assert session.up(services, accept=[] if has_namespace else ["data-hidden"]) == ["db creating"]
    assert "the volume data starts empty, but its earlier data is in the bin" in session.warnings[-1]


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (Forbidden(403, "Forbidden", "nodes is forbidden"), "you may not ask the nodes"),
        (DeletedClaims({}, set(), ["n2"]), "the bin of n2 cannot be read"),
    ],
)
def test_a_bin_that_cannot_be_read_is_named_when_a_volume_is_created(planning_session, monkeypatch, answer, reason):
    session = planning_session
    monkeypatch.setattr(Bins, "deleted_claims", AsyncMock(side_effect=itertools.repeat(answer)))
    services = {"db": {"scale": 0, "volumes": [volume("data", "/data")]}}
    assert session.up(services) == ["db creating"]
    [warning] = session.warnings
    assert warning.startswith(f"cannot check whether the bin has earlier data of the volume data, because {reason}.")
    assert session.up(services) == ["db unchanged"] and session.warnings == [warning]


def fill_bin(monkeypatch, session, reason, ages_seconds=(0,)):
    """Gives the bin entries of the volume `data`."""
    claim = f"{session.stored.namespace}/data"
    entries = [{"claim": claim, "reason": reason, "time": time.time() - age} for age in ages_seconds]
    monkeypatch.setattr("knarr.undo.bin._may_hold_data", lambda *_: True)
    monkeypatch.setattr(Bins, "_read", AsyncMock(return_value=entries))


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
