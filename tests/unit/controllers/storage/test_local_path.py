"""Goal: the provisioner of `local-path` removes a folder exactly when its policy says so, in whatever order the
objects are deleted, and leaves no claim waiting. Method: all storage controllers together on plain dicts."""

from typing import Any

import pytest
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.controllers.storage import local_path, pv_protection
from knarr.controllers.storage._rows import OLD_PROVISIONER, PROVISIONER, SELECTED_NODE
from knarr.settings.declarations import Settings

from tests.unit.controllers.storage.test_storage import CHOSEN, change, claim, state, volume, world
from tests.unit.controllers.support import World

RETAIN = {"persistentVolumeReclaimPolicy": "Retain"}
LARGER = {"resources": {"requests": {"storage": "3Gi"}}}


def provisioned() -> tuple[World, str]:
    """The claim c, and the name of its volume."""
    w = world()
    name = f"pvc-{claim(w, 'c', **CHOSEN)['metadata']['uid']}"
    w.settle()
    return w, name


def not_yet_bound() -> tuple[World, str]:
    """The same, before the binder has seen the volume."""
    w = world()
    name = f"pvc-{claim(w, 'c', **CHOSEN, **{PROVISIONER: local_path.NAME})['metadata']['uid']}"
    w.step("local-path", "a/c")
    return w, name


def delete_volume_then_claim(w: World) -> None:
    for resource in (PERSISTENT_VOLUMES, PERSISTENT_VOLUME_CLAIMS):
        w.end(w.of(resource)[0], resource)
        w.settle()


@pytest.mark.parametrize("is_from_earlier_release", [False, True])
def test_the_folder_is_removed_if_the_volume_is_deleted_before_its_claim(is_from_earlier_release: bool) -> None:
    w, name = provisioned()
    if is_from_earlier_release:
        change(w, PERSISTENT_VOLUMES, name, metadata={"finalizers": [pv_protection.FINALIZER]})
        w.settle()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    w.settle()
    assert state(w)["c"] == ("Bound", name) and not w.asked
    w.end(w.of(PERSISTENT_VOLUME_CLAIMS)[0], PERSISTENT_VOLUME_CLAIMS)
    w.settle()
    assert state(w) == {} and w.asked == [f"nodes/n1/proxy/volumes/{name}/remove"]


def test_a_volume_that_was_deleted_before_the_upgrade_keeps_its_folder() -> None:
    w, name = provisioned()
    change(w, PERSISTENT_VOLUMES, name, metadata={"finalizers": [pv_protection.FINALIZER]})
    delete_volume_then_claim(w)
    assert state(w) == {} and not w.asked


@pytest.mark.parametrize("spec", [RETAIN, {"local": {"path": "/elsewhere"}}])
def test_a_volume_whose_folder_is_kept_can_be_deleted(spec: dict[str, Any]) -> None:
    w, name = provisioned()
    change(w, PERSISTENT_VOLUMES, name, spec=spec)
    delete_volume_then_claim(w)
    assert state(w) == {} and not w.asked


def test_a_deleted_volume_stays_while_its_folder_cannot_be_removed_until_it_is_retained() -> None:
    w, name = provisioned()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.step("persistentvolume-binder", "a/c")
    w.step("persistentvolume-protection", f"/{name}")
    failures = iter([False, False, False, True])  # two checks, the mark on the Node, then the removal
    w.step("local-path", f"/{name}", fails=lambda: next(failures))
    assert state(w) == {name: ("Released", "c")}
    change(w, PERSISTENT_VOLUMES, name, spec=RETAIN)
    w.settle()
    assert state(w) == {} and not w.asked


def test_a_removal_that_waits_for_its_node_is_withdrawn_when_the_volume_is_retained() -> None:
    w, name = provisioned()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.step("persistentvolume-binder", "a/c")
    for write in w.plan("local-path", f"/{name}").writes:
        if write.group <= 1:  # all before the request to the node
            w.write(write)
    assert f"released.knarr.dev/{name}" in w.of(NODES)[0]["metadata"]["annotations"]
    w.told()
    change(w, PERSISTENT_VOLUMES, name, spec=RETAIN)
    for controller, key in w.told():
        if key != f"/{name}":  # which is busy
            w.step(controller, key)
    assert f"released.knarr.dev/{name}" not in w.of(NODES)[0]["metadata"]["annotations"]


def test_a_volume_that_was_freed_is_deleted_without_its_folder() -> None:
    w, name = provisioned()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    change(w, PERSISTENT_VOLUMES, name, spec={"claimRef": None})
    w.settle()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    w.settle()
    assert state(w) == {} and not w.asked


def test_a_volume_that_is_deleted_before_it_is_bound_is_created_again() -> None:
    w, name = not_yet_bound()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    w.settle()
    assert state(w)["c"] == ("Bound", name) and "deletionTimestamp" not in w.of(PERSISTENT_VOLUMES)[0]["metadata"]


def test_a_new_volume_is_deleted_if_its_claim_has_taken_another() -> None:
    w, _ = not_yet_bound()
    volume(w, "other", cls="local-path")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"volumeName": "other"})
    w.settle()
    assert state(w) == {"c": ("Bound", "other"), "other": ("Bound", "c")}


def test_a_used_volume_that_is_pointed_at_a_claim_with_another_volume_keeps_its_folder() -> None:
    w, name = provisioned()
    change(w, PERSISTENT_VOLUMES, name, spec=RETAIN)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    uid = claim(w, "c", **CHOSEN)["metadata"]["uid"]
    w.settle()
    change(w, PERSISTENT_VOLUMES, name, spec={"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"uid": uid}})
    w.settle()
    assert state(w)[name] == ("Released", "c") and not w.asked


@pytest.mark.parametrize("existed", [False, True])
def test_a_chosen_node_that_is_gone_is_withdrawn(existed: bool) -> None:
    w = world()
    if existed:
        w.put(NODES, {"metadata": {"name": "n2"}})
    claim(w, "c", **{SELECTED_NODE: "n2"})
    w.settle()
    if existed:
        assert SELECTED_NODE in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"]
        w.remove(NODES, "", "n2")
        w.settle()
    assert SELECTED_NODE not in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"]
    assert any(reason == "ProvisioningFailed" and 'node "n2" not found' in text for reason, text in w.events)


def test_a_volume_is_created_once_its_node_reports_a_directory() -> None:
    w = world()
    w.put(NODES, {"metadata": {"name": "n2"}})
    claim(w, "c", **{SELECTED_NODE: "n2"})
    w.settle()
    change(w, NODES, "n2", metadata={"annotations": {"knarr.dev/volumes": "/v"}})
    w.settle()
    assert state(w)["c"][0] == "Bound"


@pytest.mark.parametrize("annotation", [PROVISIONER, OLD_PROVISIONER])
@pytest.mark.parametrize(("provisioner", "count"), [(local_path.NAME, 1), ("x/y", 0)])
def test_a_class_that_comes_later_is_served_only_if_it_is_ours(annotation: str, provisioner: str, count: int) -> None:
    w = World(local_path.CONTROLLER)
    w.put(NODES, world().of(NODES)[0])
    claim(w, "c", **CHOSEN, **{annotation: local_path.NAME})
    w.settle()
    w.put(STORAGE_CLASSES, {"metadata": {"name": "local-path"}, "provisioner": provisioner})
    w.settle()
    assert len(w.of(PERSISTENT_VOLUMES)) == count


def test_a_class_that_does_not_wait_for_a_pod_is_reported() -> None:
    w = world()
    change(w, STORAGE_CLASSES, "local-path", volumeBindingMode="Immediate")
    claim(w, "c")
    w.settle()
    assert any(reason == "ProvisioningFailed" and "needs the volumeBindingMode" in text for reason, text in w.events)


def test_a_retained_volume_grows_with_its_next_claim() -> None:
    w, name = provisioned()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    change(w, PERSISTENT_VOLUMES, name, spec={"claimRef": {"uid": None}})
    claim(w, "c")
    w.settle()
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec=LARGER)
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["capacity"] == {"storage": "3Gi"}


def test_a_volume_that_somebody_else_made_does_not_grow() -> None:
    w = world()
    volume(w, "v", claimRef={"namespace": "a", "name": "c"})
    claim(w, "c", **{PROVISIONER: local_path.NAME})
    w.settle()
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec=LARGER)
    w.settle()
    assert w.of(PERSISTENT_VOLUMES)[0]["spec"]["capacity"] == {"storage": "1Gi"}


def test_no_volume_is_created_while_the_part_is_off() -> None:
    w = world()
    w.views["local-path"].settings = {"host": Settings(disable=("local-path",))}
    claim(w, "c", **CHOSEN)
    w.settle()
    assert not w.of(PERSISTENT_VOLUMES)
    assert any(reason == "ProvisioningFailed" and "local-path is off" in text for reason, text in w.events)


@pytest.mark.parametrize(("value", "release"), [("true", "true"), ("false", "purge")])
def test_a_class_can_do_without_the_bin(value: str, release: str) -> None:
    w = world()
    change(w, STORAGE_CLASSES, "local-path", parameters={"bin": value})
    name = f"pvc-{claim(w, 'c', **CHOSEN)['metadata']['uid']}"
    w.settle()
    assert "ParametersIgnored" not in dict(w.events)
    w.remove(STORAGE_CLASSES, "", "local-path")
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    change(w, PERSISTENT_VOLUMES, name, status={"phase": "Released"})
    marks = [write.body["metadata"] for write in w.plan("local-path", f"/{name}").writes if write.group == 1]
    assert marks == [{"annotations": {f"released.knarr.dev/{name}": release}}]


def test_a_misspelled_value_of_bin_creates_no_volume() -> None:
    w = world()
    change(w, STORAGE_CLASSES, "local-path", parameters={"bin": "no"})
    claim(w, "c", **CHOSEN)
    w.settle()
    assert (
        state(w) == {"c": ("Pending", "")} and 'bin must be "true" or "false"' in dict(w.events)["ProvisioningFailed"]
    )
