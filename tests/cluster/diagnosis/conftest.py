"""The cluster of these tests has one node: a hollow one, unless tests/manual.sh why names a cluster in
TARGET_KUBECONFIG."""

import os
from pathlib import Path

import pytest
from knarr import Client


@pytest.fixture(scope="module")
def kubeconfig(request):
    return Path(os.environ.get("TARGET_KUBECONFIG") or request.getfixturevalue("knarr_cluster").kubeconfig)


@pytest.fixture(scope="module")
def client(kubeconfig):
    with Client.sync(kubeconfig) as made:
        yield made


@pytest.fixture
def node(client):
    [found] = client.list("nodes")
    yield found.metadata.name
    client.patch(found, {"spec": {"taints": None, "unschedulable": None}})
