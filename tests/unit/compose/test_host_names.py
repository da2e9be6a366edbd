"""Goal: a user of one namespace does not take a host name from another site. Method: hollow nodes."""

import pytest
from knarr.client import resources
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose import checks
from knarr.releasing.errors import ReleaseFailed

from tests.unit.compose.editors import become_editor
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session
from tests.unit.compose.test_up import session as session
from tests.unit.releasing.atomic import ingress


def site(host):
    return {"web": {"scale": 0, "x-knarr": {"host": host, "port": 80}}}


@pytest.mark.parametrize("is_nearby", [False, True])
def test_a_host_name_that_another_ingress_serves_is_refused(session, is_nearby):
    admin, host = session.stored.client, f"{session.stored.namespace}.test"
    become_editor(session)
    finish(admin.create(resources.INGRESSES, ingress(host), session.stored.namespace if is_nearby else "default"))
    with pytest.raises(Refusal, match=f"already serves {host}"):
        session.up(site(host))
    assert session.up(site(f"www.{host}")) == ["web creating"]


def test_only_a_new_host_name_must_be_checked(session, monkeypatch):
    become_editor(session)
    monkeypatch.setattr(checks, "SERVED_HOSTS_PATH", "/knarr/v1/absent")
    with pytest.raises(ReleaseFailed, match=r"not checked: whether another namespace serves new\.test"):
        session.up(site("new.test"))
    session.up(site("new.test"), accept=["not-read"])
    assert session.up(site("new.test") | {"db": {"scale": 0}}) == ["web unchanged", "db creating"]
