"""Goal: a release waits for the restart of a reader only if that restart will come. Method: pure, on small objects."""

import pytest
from knarr.client import resources
from knarr.conventions.rollouts import RESTART_ON_CHANGE
from knarr.planning.writes import Write
from knarr.releasing.readers import readers

from tests.support.plans import core, deployment


def reader(asks=True, **spec):
    variable = {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "used"}}}
    item = deployment("web", container={"env": [variable]}, spec=spec)
    item["metadata"]["annotations"] = {RESTART_ON_CHANGE: str(asks).lower()}
    return item


@pytest.mark.parametrize(
    ("data", "before", "after", "restarted", "running_on"),
    [
        ({"used": "2"}, reader(), reader(), 1, 0),
        ({"used": "1", "other": "2"}, reader(), reader(), 0, 0),
        ({"other": "2"}, reader(), reader(), 0, 1),
        ({"used": "2"}, reader(asks=False), reader(), 0, 1),
        ({"used": "2"}, reader(paused=True), reader(paused=True), 0, 1),
    ],
    ids=["used-value", "unused-value", "missing-key", "has-just-asked", "paused"],
)
def test_only_a_restart_that_will_come_is_expected(data, before, after, restarted, running_on):
    old, new = (core("ConfigMap", "settings", data=each) for each in ({"used": "1"}, data))
    writes = [
        Write(resources.CONFIG_MAPS, "shop", "settings", old, new),
        Write(resources.DEPLOYMENTS, "shop", "web", before, after),
    ]
    assert [len(readers(writes, are_restarted=each)) for each in (True, False)] == [restarted, running_on]
