"""Goal: a master's Node gets its role, and other people's taints stay. Method: the patch for a given Node."""

from knarr.cluster.roles.master_node import TAINT, TAINT_ANNOTATION, master_node_patch
from knarr.settings.registration import CONTROL_PLANE


def test_an_existing_node_gets_the_label_and_keeps_an_administrators_taint() -> None:
    node = {"metadata": {"resourceVersion": "7"}, "spec": {"taints": [TAINT]}}
    assert master_node_patch(node, control_plane_only=False) == {"metadata": {"labels": {CONTROL_PLANE: ""}}}


def test_the_taint_is_added_beside_others() -> None:
    other = {"key": "gpu", "effect": "NoSchedule"}
    node = {"metadata": {"resourceVersion": "7", "labels": {CONTROL_PLANE: ""}}, "spec": {"taints": [other]}}
    assert master_node_patch(node, control_plane_only=False) is None
    assert master_node_patch(node, control_plane_only=True) == {
        "metadata": {"resourceVersion": "7", "annotations": {TAINT_ANNOTATION: "true"}},
        "spec": {"taints": [other, TAINT]},
    }
