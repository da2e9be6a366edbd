"""Goal: the node's Events name their object as a kubelet's do. Method: a recorder that keeps them."""

from unittest.mock import Mock

import pytest
from knarr.agent.events import NodeRecorder

POD = {
    "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
    "spec": {"initContainers": [{"name": "first"}, {"name": "init"}], "containers": [{"name": "app"}]},
}


def recorded(method, *arguments, node=None):
    recorder = NodeRecorder(Mock(), "n", lambda: node or {})
    recorder.record = Mock()
    getattr(recorder, method)(*arguments)
    return recorder.record.call_args.args[0]


@pytest.mark.parametrize(
    ("container", "path"),
    [("", None), ("gone", None), ("init", "spec.initContainers{init}"), ("app", "spec.containers{app}")],
)
def test_an_event_points_to_its_container(container, path):
    event = recorded("pod", POD, "Warning", "Failed", "why", container)
    assert event.regarding.get("fieldPath") == path
    assert (event.regarding["uid"], event.type, event.reason, event.message) == ("u", "Warning", "Failed", "why")


def test_an_event_about_a_claim_is_in_its_namespace():
    event = recorded("claim", "ns/data", "u", "Normal", "Kept", "")
    assert event.type == "Normal"
    assert event.regarding.items() >= {"kind": "PersistentVolumeClaim", "namespace": "ns", "name": "data"}.items()


@pytest.mark.parametrize(("node", "uid"), [({}, ""), ({"metadata": {"uid": "u"}}, "u")])
def test_an_event_about_the_node_has_its_uid_once_it_is_registered(node, uid):
    event = recorded("node", "Normal", "Starting", "", node=node)
    assert event.regarding == {"kind": "Node", "apiVersion": "v1", "name": "n", "uid": uid}
