import pytest
from knarr.client.errors import AlreadyExists, NotFound
from knarr.cluster.volumes import password, password_command

from tests.unit.cluster.volumes.world import World


@pytest.fixture
def world(tmp_path, monkeypatch):
    return World(tmp_path, monkeypatch)


@pytest.fixture(autouse=True)
def stored(monkeypatch):
    """The objects that the password's blocking requests see, by path."""
    objects = {}

    def call(_config, method, path, body=None, **_):
        if label := path.partition("?labelSelector=")[2]:
            return {"items": [each for each in objects.values() if label in each.get("metadata", {}).get("labels", ())]}
        if method == "POST":
            if (path := f"{path}/{body['metadata']['name']}") in objects:
                raise AlreadyExists(409, "AlreadyExists", "")
            objects[path] = body | {"metadata": body["metadata"] | {"creationTimestamp": "2027-01-15T08:00:00Z"}}
        if path not in objects:
            raise NotFound(404, "NotFound", "")
        return objects.pop(path) if method == "DELETE" else objects[path]

    monkeypatch.setattr(password, "call", call)
    monkeypatch.setattr(password_command, "call", call)
    return objects
