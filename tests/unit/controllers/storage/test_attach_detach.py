"""Goal: a CSI volume is attached where its pods are, never to two nodes if it is exclusive, and never detached while
a working node uses it. Method: the controllers on plain dicts; the test plays attacher and nodes."""

from datetime import timedelta
from typing import Any

import pytest
from knarr.client.resources import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    STORAGE_CLASSES,
    VOLUME_ATTACHMENTS,
)
from knarr.controllers.storage import attach_detach, persistentvolume_binder

from tests.unit.controllers.support import World

NAME = "kubernetes.io/csi/d^h"
CONTROLLER = attach_detach.CONTROLLER.name


def world(mode: str = "ReadWriteOnce", **volume_metadata: Any) -> World:
    w = World(attach_detach.CONTROLLER, persistentvolume_binder.CONTROLLER)
    for name in ("n1", "n2"):
        w.put(NODES, {"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    spec = {"accessModes": [mode], "capacity": {"storage": "2Gi"}, "csi": {"driver": "d", "volumeHandle": "h"}}
    w.put(PERSISTENT_VOLUMES, {"metadata": {"name": "pv", **volume_metadata}, "spec": spec})
    spec = {"accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}
    w.put(
        PERSISTENT_VOLUME_CLAIMS,
        {"metadata": {"namespace": "a", "name": "c"}, "spec": spec, "status": {"phase": "Pending"}},
    )
    return w


def run_pod(w: World, node: str, phase: str = "Pending") -> None:
    spec = {"nodeName": node, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}
    w.put(PODS, {"metadata": {"namespace": "a", "name": f"on-{node}"}, "spec": spec, "status": {"phase": phase}})


def attach(w: World) -> None:
    w.settle()
    for each in w.of(VOLUME_ATTACHMENTS):
        metadata = {**each["metadata"], "finalizers": ["attacher"]}
        w.put(VOLUME_ATTACHMENTS, {**each, "metadata": metadata, "status": {"attached": True}})
    w.settle()


def change_node(w: World, spec: dict[str, Any] | None = None, **status: Any) -> None:
    node = w.objects[NODES, "", "n1"]
    w.put(NODES, {**node, "spec": spec or {}, "status": {**node["status"], **status}})


def attached_to(w: World) -> list[str]:
    return sorted(
        each["spec"]["nodeName"] for each in w.of(VOLUME_ATTACHMENTS) if "deletionTimestamp" not in each["metadata"]
    )


def listed(w: World) -> list[str]:
    return [entry["name"] for entry in w.objects[NODES, "", "n1"]["status"].get("volumesAttached", ())]


def used_without_a_pod() -> World:
    w = world()
    run_pod(w, "n1")
    attach(w)
    change_node(w, volumesInUse=[NAME])
    w.remove(PODS, "a", "on-n1")
    w.settle()
    return w


def test_a_node_lists_a_volume_once_the_attacher_has_attached_it() -> None:
    w = world()
    run_pod(w, "n1")
    w.settle()
    [attachment] = w.of(VOLUME_ATTACHMENTS)
    assert attachment["metadata"]["name"] == "csi-8e3bb36fda804646cae96ea9b03b4b77d9b692e45ea0ddda23cccc30a6b1c3fe"
    assert attachment["spec"] == {"attacher": "d", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}}
    w.put(VOLUME_ATTACHMENTS, {**attachment, "status": {"attached": False, "attachError": {"message": "no slot"}}})
    w.settle()
    assert (
        listed(w) == [] and ("FailedAttachVolume", 'AttachVolume.Attach failed for volume "pv" : no slot') in w.events
    )
    attach(w)
    assert listed(w) == [NAME]
    run_pod(w, "n1", "Succeeded")
    w.settle()
    assert (listed(w), attached_to(w)) == ([], [])


def test_a_driver_can_do_without_attachments() -> None:
    w = world()
    w.put(CSI_DRIVERS, {"metadata": {"name": "d"}, "spec": {"attachRequired": False}})
    run_pod(w, "n1")
    w.settle()
    assert attached_to(w) == []


@pytest.mark.parametrize("view_is_behind", [False, True])
@pytest.mark.parametrize(("mode", "count"), [("ReadWriteOnce", 1), ("ReadWriteOncePod", 1), ("ReadWriteMany", 2)])
def test_only_a_shared_volume_is_attached_to_two_nodes(mode: str, count: int, view_is_behind: bool) -> None:
    w = world(mode)
    w.stalled = {VOLUME_ATTACHMENTS} if view_is_behind else set()
    for node in ("n1", "n2"):
        run_pod(w, node)
    w.settle()
    assert len(attached_to(w)) == count
    assert any(message.startswith("Waiting for detach") for _, message in w.events) == (count == 1)


def test_a_volume_moves_only_after_it_is_unmounted_and_detached() -> None:
    w = used_without_a_pod()
    run_pod(w, "n2")
    w.now += timedelta(hours=1)
    w.look_again(CONTROLLER, "/n1")
    w.settle()
    assert (listed(w), attached_to(w)) == ([NAME], ["n1"])
    change_node(w, volumesInUse=[])
    w.settle()
    assert w.step(CONTROLLER, "/n2").requeue_after and (listed(w), attached_to(w)) == ([], [])
    w.remove(VOLUME_ATTACHMENTS, "", w.of(VOLUME_ATTACHMENTS)[0]["metadata"]["name"])
    w.step(CONTROLLER, "/n2")
    assert attached_to(w) == ["n2"]


def test_a_volume_that_the_node_has_just_begun_to_use_is_not_detached() -> None:
    w = used_without_a_pod()
    change_node(w, volumesInUse=[])
    w.stalled = {NODES}
    change_node(w, volumesInUse=[NAME])
    w.step(CONTROLLER, "/n1")
    assert attached_to(w) == ["n1"]


@pytest.mark.parametrize("deleted", [False, True])
def test_a_lost_node_gives_up_its_volumes_after_six_minutes(deleted: bool) -> None:
    w = used_without_a_pod()
    if deleted:
        w.remove(NODES, "", "n1")
    else:
        change_node(w, conditions=[{"type": "Ready", "status": "Unknown"}])
    wait = w.step(CONTROLLER, "/n1").requeue_after
    assert attached_to(w) == ["n1"] and wait == pytest.approx(360, abs=1)
    w.now += timedelta(seconds=360)
    w.step(CONTROLLER, "/n1")
    assert attached_to(w) == []


def test_a_node_that_is_out_of_service_gives_up_its_volumes_at_once() -> None:
    w = used_without_a_pod()
    change_node(w, {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]})
    w.settle()
    assert attached_to(w) == []


def test_attachments_of_others_stay() -> None:
    w = world()
    spec = {"attacher": "d", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}}
    w.put(VOLUME_ATTACHMENTS, {"metadata": {"name": "manual"}, "spec": spec})
    w.settle()
    assert attached_to(w) == ["n1"]


def test_a_claim_keeps_its_capacity_until_its_file_system_has_grown() -> None:
    w = world(annotations={"volume.alpha.kubernetes.io/pre-resize-capacity": "1Gi"})
    w.settle()
    [volume] = w.of(PERSISTENT_VOLUMES)
    w.put(PERSISTENT_VOLUMES, {**volume, "spec": {**volume["spec"], "capacity": {"storage": "3Gi"}}})
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["capacity"] == {"storage": "1Gi"}


def test_a_released_csi_volume_is_left_to_its_provisioner() -> None:
    w = world()
    w.settle()
    [volume] = w.of(PERSISTENT_VOLUMES)
    w.put(PERSISTENT_VOLUMES, {**volume, "spec": {**volume["spec"], "persistentVolumeReclaimPolicy": "Delete"}})
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.settle()
    assert w.of(PERSISTENT_VOLUMES)[0]["status"]["phase"] == "Released"


def test_a_claim_is_handed_to_the_provisioner_of_a_class_that_comes_later() -> None:
    w = world()
    [claim] = w.of(PERSISTENT_VOLUME_CLAIMS)
    w.put(PERSISTENT_VOLUME_CLAIMS, {**claim, "spec": {**claim["spec"], "storageClassName": "fast"}})
    w.settle()
    w.put(STORAGE_CLASSES, {"metadata": {"name": "fast"}, "provisioner": "d"})
    w.settle()
    assert (
        w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"] == "d"
    )
