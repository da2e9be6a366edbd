"""Goal: `up` hides no data, even without a plan or an earlier workload to compare with. Method: hollow nodes."""

import pytest
from knarr.compose import removal
from knarr.planning.errors import PlanError
from knarr.releasing.errors import ReleaseFailed

from tests.support.plans import break_plans
from tests.unit.compose.projects import volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session
from tests.unit.compose.test_up import session as session
from tests.unit.compose.test_up import task


def database(*volumes):
    return {"db": {"scale": 0, "volumes": list(volumes)}}


def down(session):
    removal.down(session.stored, None, session.show, 120)


@pytest.mark.parametrize("is_down", [False, True])
def test_a_renamed_volume_stops_the_release_even_if_a_failed_plan_is_accepted(session, monkeypatch, is_down):
    session.up(database(volume("data")))
    if is_down:
        down(session)
    break_plans(monkeypatch, PlanError("out of memory"))
    with pytest.raises(ReleaseFailed) as refusal:
        session.up(database(volume("renamed")), accept=["not-read"])
    assert refusal.value.hint.endswith("--accept data-hidden")
    assert session.objects("PersistentVolumeClaim") == ["persistentvolumeclaim/data"]


@pytest.mark.parametrize(
    "volumes",
    [
        [volume("data", "/var/d"), volume("logs", "/logs")],
        [volume("data", "/logs"), volume("logs", "/var/db")],
        [volume("data", "/var/db", volume={"subpath": "part"}), volume("logs", "/logs")],
        [volume("logs", "/logs")],
    ],
    ids=["moved", "swapped", "subpath", "dropped"],
)
def test_a_path_that_changes_after_down_stops_the_release_once(session, volumes):
    session.up(database(volume("data", "/var/db"), volume("logs", "/logs")))
    down(session)
    with pytest.raises(ReleaseFailed, match="the volume data: db no longer has the volume data at /var/db"):
        session.up(database(*volumes))
    session.up(database(*volumes), accept=["data-hidden"])
    down(session)
    assert session.up(database(*volumes)) == ["db creating"]


def test_a_service_that_left_the_file_must_come_back_with_its_path(session):
    other = {"web": {"scale": 0}}
    session.up(other | database(volume("data", "/var/db")))
    session.up(other)
    with pytest.raises(ReleaseFailed, match="db no longer has the volume data at /var/db"):
        session.up(other | database(volume("data", "/db")))
    assert "db creating" in session.up(other | database(volume("data", "/var/db"), volume("more", "/more")))


def test_a_volume_that_a_task_has_filled_may_get_another_path_after_down(session):
    session.up({"db": task() | {"volumes": [volume("data", "/new")]}})
    down(session)
    assert session.up(database(volume("data", "/var/db"))) == ["db creating"]
