"""Goal: a path is reported if and only if it loses lasting data. Method: hand-written objects."""

from typing import Any

import pytest
from knarr.conventions.faults import ref_of
from knarr.diagnosis.data_losses import data_losses

from tests.unit.undo.stories import new

VOLUMES = [
    {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
    {"name": "other", "persistentVolumeClaim": {"claimName": "other"}},
    {"name": "locked", "persistentVolumeClaim": {"claimName": "data", "readOnly": True}},
    {"name": "host", "hostPath": {"path": "/srv"}},
    {"name": "zone", "hostPath": {"path": "/etc/localtime"}},
    {"name": "empty", "emptyDir": {}},
    {"name": "settings", "configMap": {"name": "settings"}},
]


def mount(volume: str = "data", path: str = "/data", **fields: Any) -> Any:
    return {"name": volume, "mountPath": path, **fields}


def app(*mounts: Any, name: str = "web", container: str = "main", helper: Any = None, **spec: Any) -> Any:
    containers = [{"name": container, "image": "db:1", "volumeMounts": list(mounts)}]
    containers += [{"name": "helper", "image": "helper", "volumeMounts": [helper]}] if helper else []
    kind = "StatefulSet" if "volumeClaimTemplates" in spec else "Deployment"
    return new(kind, name, spec={"template": {"spec": {"containers": containers, "volumes": VOLUMES}}, **spec})


def database(template: str = "own", **fields: Any) -> Any:
    return app(mount(template), volumeClaimTemplates=[{"metadata": {"name": template}}], **fields)


def on(node: str, volume: str = "host") -> list[Any]:
    return [app(mount(volume)), new("Pod", node, app(), spec={"nodeName": node})]


def claim(volume: str) -> Any:
    return new("PersistentVolumeClaim", "data", spec={"volumeName": volume})


def in_directory(**variable: Any) -> Any:
    made = app(mount(subPathExpr="$(DIR)"))
    variables = [{"name": "PART", **variable}, {"name": "DIR", "value": "of-$(PART)"}]
    made["spec"]["template"]["spec"]["containers"][0]["env"] = variables
    return made


WEB = app(mount())
LOSSES = {
    "another path": ([WEB], [app(mount(path="/var/data"))], "is not kept. The data is at /var/data"),
    "another subPath": ([WEB], [app(mount(subPath="a"))], "It gets the directory a of the volume data"),
    "another variable": ([in_directory(value="a")], [in_directory(value="b")], "It gets the directory of-b"),
    "another claim": ([WEB], [app(mount("other"))], "It gets the volume other"),
    "another volume": ([WEB, claim("a")], [WEB, claim("b")], "another volume of that name"),
    "no mount": ([WEB], [app()], "no longer has the volume data at /data"),
    "only a helper keeps it": ([app(mount(), helper=mount())], [app(helper=mount())], "is not kept"),
    "an emptyDir": ([WEB], [app(mount("empty"))], "is not kept"),
    "a read-only mount": ([WEB], [app(mount(readOnly=True))], "can no longer write"),
    "a read-only volume": ([WEB], [app(mount("locked"))], "can no longer write"),
    "covered": ([WEB], [app(mount(), mount("empty", "/data/db"))], "new mount at /data/db"),
    "covered by settings": ([WEB], [app(mount(), mount("settings", "/data/db"))], "new mount at /data/db"),
    "a renamed template": ([database(replicas=2)], [database("new", replicas=2)], "It gets the volume new-web-0"),
    "a renamed StatefulSet": ([database()], [database(name="db")], "StatefulSet db takes its place"),
    "other ordinals": ([database()], [database(ordinals={"start": 1})], "It gets the volume own-web-1"),
    "another node": (on("a"), on("b"), "moves to b, while the host's directory /srv at /data stays on a"),
}
HARMLESS = {
    "nothing": ([WEB], [WEB]),
    "a variable written out": ([in_directory(value="a")], [app(mount(subPath="of-a"))]),
    "a trailing slash": ([WEB], [app(mount(path="/data/"))]),
    "a renamed workload": ([WEB], [app(mount(), name="new")]),
    "a renamed container": ([WEB], [app(mount(), container="new")]),
    "a removed helper": ([app(mount(), helper=mount(path="/in"))], [WEB]),
    "a wider mount": ([app(mount(path="/data/a", subPath="a"))], [WEB]),
    "a new volume": ([WEB], [app(mount(), mount("other", "/database"))]),
    "a cache inside": ([WEB], [app(mount(), mount("empty", "/data/cache"))]),
    "a file of settings inside": ([WEB], [app(mount(), mount("settings", "/data/a.ini", subPath="a.ini"))]),
    "stopped": ([WEB], [app(mount(), replicas=0)]),
    "scaled down": ([database(replicas=2)], [database()]),
    "scaled up": ([database()], [database(replicas=2)]),
    "an unbound claim": ([WEB, claim("")], [app()]),
    "a file of each host": (on("a", "zone"), on("b", "zone")),
}


@pytest.mark.parametrize("name", LOSSES)
def test_a_path_that_loses_its_data_is_reported_once(name):
    before, after, text = LOSSES[name]
    [loss] = data_losses(before, after)
    assert (loss.path.workload.name, loss.path.path) == ("web", "/data")
    assert text in loss.text


@pytest.mark.parametrize("name", HARMLESS)
def test_a_path_that_keeps_its_data_is_not_reported(name):
    assert data_losses(*HARMLESS[name]) == []


def test_a_directory_that_a_variable_from_elsewhere_may_name_is_no_certain_loss():
    after = [in_directory(valueFrom={"configMapKeyRef": {"name": "settings", "key": "part"}})]
    assert [each.is_certain for each in data_losses([in_directory(value="a")], after)] == [False]
    assert [each.is_certain for each in data_losses([WEB], after)] == [True]


def test_a_workload_that_takes_over_the_requests_must_have_the_data():
    old, heir = database(), database(name="db")
    assert data_losses([old], [old, heir]) == []
    [loss] = data_losses([old], [old, heir], {ref_of(old): [ref_of(heir)]})
    assert "StatefulSet db gets its requests" in loss.text
