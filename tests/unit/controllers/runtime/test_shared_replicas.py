"""Goal: in the controllers' view, replicas add no texts of their own. Method: counts the texts that a view keeps."""

import json

import pytest
from knarr._core import View


def added(number):
    token = f"kube-api-access-abcd{number}"
    container = {"name": "web", "volumeMounts": [{"name": token, "readOnly": True}]}
    spec = {"volumes": [{"name": token, "projected": {}}], "containers": [container]}
    metadata = {"name": f"web-{number}", "namespace": "shop", "uid": f"uid-{number}", "resourceVersion": str(number)}
    event = {"type": "ADDED", "object": {"metadata": metadata, "spec": spec}}
    return json.dumps(event, separators=(",", ":")).encode() + b"\n"


@pytest.mark.parametrize(("is_masked", "texts_of_each"), [(True, 0), (False, 2)])
def test_replicas_share_their_volumes_and_containers_once_the_token_is_masked(is_masked, texts_of_each):
    view = View(["spec.volumes", "spec.containers"], mask_token_volumes=is_masked)
    view.chunk(added(1))
    before = view.texts()
    view.chunk(added(2) + added(3))
    assert (len(view), view.texts() - before) == (3, 2 * texts_of_each)
