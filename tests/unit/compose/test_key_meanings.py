"""Goal: keys whose meaning depends on the rest of the service, or on the release before, keep it."""

import pytest
from knarr.cluster.refusal import Refusal
from knarr.compose import bind_directories

from tests.unit.compose.projects import application, bind, component, port


@pytest.mark.parametrize(
    ("keys", "use", "is_readable"),
    [
        ({"user": "1000:1000"}, {"mode": "0440"}, False),
        ({"user": "app"}, {"mode": 0o440}, False),
        ({"user": "1000"}, {"mode": "0400"}, False),
        ({"user": "1000"}, {"mode": "0440"}, True),
        ({"user": "1000:1000", "group_add": ["0"]}, {"mode": "0440"}, True),
        ({"user": "1000:1000"}, {}, True),
        ({"user": "1000:1000"}, {"mode": "0400", "uid": "1000"}, True),
        ({"user": "0:1000"}, {"mode": "00"}, True),
    ],
)
def test_a_secret_that_the_services_user_cannot_read_causes_a_warning(keys, use, is_readable):
    services = {"web": keys | {"secrets": [{"source": "token"} | use]}}
    made = application(services, secrets={"token": {"environment": "TOKEN"}}, variables={"TOKEN": "abc"})
    assert any("cannot read it" in each for each in made.warnings) != is_readable


def updated(parallelism, replicas, **keys):
    deploy = {"replicas": replicas, "update_config": {"parallelism": parallelism}}
    return application({"web": keys | {"deploy": deploy}})


def test_parallelism_is_accepted_where_it_describes_the_update():
    assert updated(1, 3, ports=[port(80, 80)]).warnings == updated(1, 1).warnings == updated(0, 3).warnings == []
    assert "all containers stop first" in updated(1, 3).warnings[0]
    for count in (0, 2):
        with pytest.raises(Refusal, match="parallelism: must be 1"):
            updated(count, 3, ports=[port(80, 80)])


def test_only_a_replaced_directory_needs_new_containers(tmp_path):
    site = tmp_path / "site"

    def release(present):
        workload = component({"volumes": [bind(site)]}).workload
        return workload, bind_directories.have_changed(workload, present)

    first, _ = release(None)
    site.mkdir()  # as the node does
    second, has_changed = release(first)
    assert not has_changed and second["spec"] == first["spec"]
    (site / "index.html").touch()
    assert not release(second)[1]
    site.rename(tmp_path / "old")
    site.mkdir()
    third, has_changed = release(second)
    assert has_changed and not release(third)[1]
