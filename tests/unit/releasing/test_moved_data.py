"""Goal: a release stops if its new image would not find the data. Method: workloads with their images' VOLUMEs, and a
control plane in this process whose nodes answer for such images."""

import json

import pytest
from knarr.apiserver.routes import images as route
from knarr.conventions.image_reports import ImageReport
from knarr.kits.objects import name_of
from knarr.releasing import ReleaseFailed
from knarr.releasing.moved_data import hidden_paths

from tests.support import plans
from tests.unit.releasing.atomic import client, cluster  # noqa: F401

PARENT = "/var/lib/postgresql"
DATA = f"{PARENT}/data"


def database(version: int = 17, **paths: str) -> plans.Object:
    """paths: by claim."""
    workload = plans.deployment("db", image=f"postgres:{version}")
    spec = workload["spec"]["template"]["spec"]
    spec["volumes"] = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in paths]
    spec["containers"][0]["volumeMounts"] = [{"name": name, "mountPath": path} for name, path in paths.items()]
    return workload


@pytest.mark.parametrize(
    ("mounted", "earlier", "later", "now_mounted", "is_hidden"),
    [
        pytest.param(DATA, [DATA], [PARENT], {}, True, id="moved"),
        pytest.param(DATA, [DATA], [PARENT], {"anonymous": PARENT}, True, id="moved-to-a-new-claim"),
        pytest.param(PARENT, [], [DATA], {}, True, id="covered"),
        pytest.param(DATA, [DATA], [PARENT], {"data": PARENT}, False, id="the-mount-follows"),
        pytest.param(DATA, [DATA], [DATA], {}, False, id="same"),
        pytest.param(DATA, [DATA], [], {}, False, id="no-longer-declared"),
        pytest.param(DATA, [], [DATA], {}, False, id="newly-declared"),
        pytest.param(DATA, [DATA], [DATA, "/backups"], {}, False, id="one-more"),
        pytest.param(DATA, [DATA], ["/tmp"], {}, False, id="only-scratch-space"),
        pytest.param(DATA, None, [PARENT], {}, False, id="unread"),
    ],
)
def test_a_new_volume_of_the_image_hides_data_only_in_place_of_a_mount_or_inside_it(
    mounted, earlier, later, now_mounted, is_hidden
):
    before, after = database(data=mounted), database(18, **{"data": mounted} | now_mounted)
    name = before["spec"]["template"]["spec"]["containers"][0]["name"]
    texts = list(hidden_paths(before, after, {} if earlier is None else {name: earlier}, {name: later}))
    assert len(texts) == is_hidden


def test_the_release_of_such_an_image_changes_nothing_until_it_is_accepted(client, monkeypatch):  # noqa: F811
    def ask(_context, node, _namespace, body, _count):
        paths = ({"postgres:17": DATA, "postgres:18": PARENT}[each["image"]] for each in json.loads(body)["containers"])
        return [ImageReport(name_of(node), "present", config={"Volumes": {each: {}}})._asdict() for each in paths]

    monkeypatch.setattr(route, "_ask", ask)
    room = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    client.apply([plans.core("PersistentVolumeClaim", "data", spec=room), database(data=DATA)], atomic=True, watch=0)
    with pytest.raises(ReleaseFailed, match=f"keeps its data in {PARENT}, which starts empty") as refusal:
        client.apply([database(18, data=DATA)], atomic=True, watch=0)
    assert refusal.value.state == "unchanged"
    client.apply([database(18, data=DATA)], atomic=True, watch=0, accept=["data-hidden"])
