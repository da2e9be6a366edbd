"""Goal: the manifests directory creates no empty claim while a bin may have that claim's data.
Method: the follower writes to an API in memory, which also answers for a node's bin."""

import os

import pytest
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, STATEFUL_SETS
from knarr.manifests import directory

from tests.support.memory_api import MemoryApi, api_error, condition
from tests.unit.manifests.test_follower import Master, item

BIN = "/api/v1/nodes/n1/proxy/volumes"
CLAIM = item("data", "PersistentVolumeClaim")
DATABASE = item("db", "StatefulSet", "apps/v1", "spec: {replicas: 2, volumeClaimTemplates: [{metadata: {name: data}}]}")


@pytest.fixture
def master(tmp_path, monkeypatch):
    monkeypatch.setattr(directory, "open_for_writing", lambda _: set())
    before = os.umask(0o022)
    api = MemoryApi()
    status = {"conditions": [condition("Ready")], "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}}
    api.put(NODES, "n1", metadata={"annotations": {"knarr.dev/bin-entries": "1"}}, status=status)
    yield Master(api, tmp_path, "m1")
    os.umask(before)


def fill_bin(master, *claims, reason="deleted"):
    master.api.responses[BIN] = {"bin": [{"claim": each, "reason": reason, "time": 1} for each in claims]}


@pytest.mark.parametrize(
    ("document", "resource", "name", "claim"),
    [(CLAIM, PERSISTENT_VOLUME_CLAIMS, "data", "data"), (DATABASE, STATEFUL_SETS, "db", "data-db-1")],
    ids=["claim", "StatefulSet"],
)
@pytest.mark.parametrize("reason", ["deleted", "discarded"])
def test_an_object_waits_until_the_data_of_its_claim_is_back(master, document, resource, name, claim, reason):
    fill_bin(master, f"default/{claim}", reason=reason)
    master.write("a.yaml", document, item("other"))
    (error,) = master.poll()
    assert f"`knarr volume restore {claim} -n default --from bin`" in error
    assert not master.api.find(resource, name, "default") and master.api.find(CONFIG_MAPS, "other", "default")

    master.api.put(PERSISTENT_VOLUME_CLAIMS, claim, "default")
    assert master.poll(3) == [] and master.api.find(resource, name, "default")


def test_a_claim_waits_for_a_bin_that_cannot_be_read(master):
    """The nodes do not answer yet when a master has just started."""
    master.api.responses[BIN] = api_error(503, "no answer")
    master.write("a.yaml", CLAIM)
    (error,) = master.poll()
    assert "the bin of node n1" in error and not master.api.all(PERSISTENT_VOLUME_CLAIMS)
    fill_bin(master)
    assert master.poll(3) == [] and master.api.all(PERSISTENT_VOLUME_CLAIMS)


def test_other_data_in_the_bin_holds_nothing_back(master):
    fill_bin(master, "other/data", "default/data-db-2")
    master.write("a.yaml", CLAIM, DATABASE)
    assert master.poll() == []


def test_an_object_that_exists_is_updated(master):
    fill_bin(master, "default/data-db-0")
    master.api.put(STATEFUL_SETS, "db", "default")
    master.write("a.yaml", DATABASE)
    assert master.poll() == [] and master.api.find(STATEFUL_SETS, "db", "default")["spec"]["replicas"] == 2
