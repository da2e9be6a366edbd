"""Goal: the error for a Secret's patch quotes none of its values. Kubernetes quotes the patch, or the whole Secret."""

from contextlib import closing

import pytest
from knarr import Cluster
from knarr.client import ApiError, HttpClient, load_kubeconfig
from knarr.client.resources import SECRETS
from knarr.client.wire import Blocking, finish

STORED, GIVEN = "c3RvcmVk", "not base64!"
PATCHES = {
    "strategic": {"data": {"new": GIVEN}},
    "merge": {"data": {"new": GIVEN}},
    "json": [{"op": "add", "path": "/data/new", "value": GIVEN}],
}


def test_a_patch_with_invalid_base64_is_refused_without_the_values():
    with Cluster(controllers=()) as cluster:
        client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        with closing(client.transport):
            finish(client.create(SECRETS, {"metadata": {"name": "login"}, "data": {"old": STORED}}, "default"))
            for kind, patch in PATCHES.items():
                with pytest.raises(ApiError, match="illegal base64 data") as raised:
                    finish(client.patch(SECRETS, "login", patch, "default", type=kind))
                assert GIVEN not in raised.value.message and STORED not in raised.value.message, kind
