"""Goal: the binder decides as Kubernetes' does, in each branch, and without a periodic resync. Method: all storage
controllers together on plain dicts; the test acts as the user, the scheduler and other provisioners."""

from typing import Any
from unittest.mock import ANY

import pytest
from knarr.client.resources import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.controllers.storage._rows import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    PROVISIONED_BY,
    PROVISIONER,
    SELECTED_NODE,
)
from knarr.conventions.tenants import ISOLATED, LOCAL_VOLUMES

from tests.unit.controllers.storage.test_storage import CHOSEN, change, claim, state, volume, world
from tests.unit.controllers.support import World

BINDER = "persistentvolume-binder"
BY_NAME = {"namespace": "a", "name": "c"}
DELETE: dict[str, Any] = {"persistentVolumeReclaimPolicy": "Delete"}
UNFIT = [
    ({"capacity": {"storage": "1Mi"}}, "requested PV is too small"),
    ({"volumeAttributesClassName": "gold"}, "volumeAttributesClassName does not match"),
    ({"volumeMode": "Block"}, "incompatible volumeMode"),
    ({"accessModes": ["ReadOnlyMany"]}, "incompatible accessMode"),
]


def reference(w: World, name: str = "c") -> dict[str, str]:
    return {"namespace": "a", "name": name, "uid": w.objects[PERSISTENT_VOLUME_CLAIMS, "a", name]["metadata"]["uid"]}


def annotate(w: World, name: str, annotations: dict[str, str]) -> None:
    change(w, PERSISTENT_VOLUMES, name, metadata={"annotations": annotations})


def on(node: str) -> dict[str, Any]:
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}


def bound(**spec: Any) -> World:
    """The claim c, bound to the volume v."""
    w = world()
    volume(w, "v", **spec)
    claim(w, "c", cls="")
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "v": ("Bound", "c")}
    w.events.clear()
    return w


def reasons(w: World) -> set[str]:
    return {reason for reason, _ in w.events}


def test_fewer_access_modes_count_before_the_size() -> None:
    w = world()
    volume(w, "shared", "1Gi", accessModes=["ReadWriteOnce", "ReadWriteMany"])
    volume(w, "single", "5Gi")
    w.settle()
    claim(w, "c", cls="")
    w.settle()
    assert state(w)["c"] == ("Bound", "single")


@pytest.mark.parametrize("volume_first", [True, False])
def test_a_reserved_volume_binds_whatever_its_class_and_labels(volume_first: bool) -> None:
    w = world()
    if volume_first:
        volume(w, "v", claimRef=BY_NAME)
        w.settle()
    claim(w, "c")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"selector": {"matchLabels": {"disk": "fast"}}})
    w.settle()
    if not volume_first:
        volume(w, "v", claimRef=BY_NAME)
        w.settle()
    assert state(w) == {"c": ("Bound", "v"), "v": ("Bound", "c")}
    assert BOUND_BY_CONTROLLER not in w.of(PERSISTENT_VOLUMES)[0]["metadata"].get("annotations", {})


@pytest.mark.parametrize("unfit", [spec for spec, _ in UNFIT])
def test_a_reserved_volume_that_does_not_fit_is_passed_over(unfit: dict[str, Any]) -> None:
    w = world()
    claim(w, "c", cls="")
    volume(w, "reserved", claimRef=BY_NAME, **unfit)
    w.settle()
    volume(w, "free")
    w.settle()
    assert state(w) == {"c": ("Bound", "free"), "free": ("Bound", "c"), "reserved": ("Available", "c")}


def test_a_provisioned_volume_of_the_wrong_mode_is_reported_on_both_objects() -> None:
    w = world()
    claim(w, "c", cls="")
    volume(w, "v", claimRef=reference(w), volumeMode="Block")
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["phase"] == "Pending"
    assert {text for reason, text in w.events if reason == "VolumeMismatch"} == {
        'Cannot bind PersistentVolume to requested PersistentVolumeClaim "c" due to incompatible volumeMode.',
        'Cannot bind PersistentVolume "v" to requested PersistentVolumeClaim due to incompatible volumeMode.',
    }


@pytest.mark.parametrize(("unfit", "why"), [*UNFIT, ({"storageClassName": "x"}, "storageClassName does not match")])
def test_a_claim_is_told_why_the_volume_that_it_names_does_not_fit(unfit: dict[str, Any], why: str) -> None:
    w = world()
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"volumeName": "v"})
    w.settle()
    volume(w, "v", **unfit)
    w.settle()
    assert state(w) == {"c": ("Pending", "v"), "v": ("Available", "")}
    assert set(w.events) == {("VolumeMismatch", f'Cannot bind to requested volume "v": {why}')}


@pytest.mark.parametrize("spec", [{}, {"volumeName": "v"}])
def test_a_volume_that_is_being_deleted_is_not_taken(spec: dict[str, str]) -> None:
    w = world()
    volume(w, "v")
    change(w, PERSISTENT_VOLUMES, "v", metadata={"finalizers": ["other"]})
    w.settle()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec=spec)
    w.settle()
    assert state(w)["v"] == ("Available", "")


def test_a_claim_that_is_being_deleted_takes_no_volume() -> None:
    w = world()
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", metadata={"finalizers": ["other"]})
    w.end(w.of(PERSISTENT_VOLUME_CLAIMS)[0], PERSISTENT_VOLUME_CLAIMS)
    volume(w, "v")
    w.settle()
    assert state(w) == {"c": ("Pending", ""), "v": ("Available", "")}


def test_a_claim_that_names_a_retained_volume_is_told_and_binds_once_that_is_freed() -> None:
    w = bound()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"volumeName": "v"})
    w.settle()
    assert state(w) == {"c": ("Pending", "v"), "v": ("Released", "c")}
    assert set(w.events) == {("FailedBinding", 'volume "v" already bound to a different claim.')}
    change(w, PERSISTENT_VOLUMES, "v", spec={"claimRef": None})
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "v": ("Bound", "c")}
    assert BOUND_BY_CONTROLLER not in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"]


def test_a_claim_is_lost_while_its_volume_names_another_claim() -> None:
    w = bound()
    claim(w, "other", cls="")
    change(w, PERSISTENT_VOLUMES, "v", spec={"claimRef": reference(w, "other")})
    w.settle()
    assert state(w) == {"c": ("Lost", "v"), "other": ("Bound", "v"), "v": ("Bound", "other")}
    assert w.events == [("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly")]
    change(w, PERSISTENT_VOLUMES, "v", spec={"claimRef": reference(w)})
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "other": ("Lost", "v"), "v": ("Bound", "c")}


def test_a_claim_is_lost_when_its_volume_disappears_and_bound_when_it_returns() -> None:
    w = bound()
    w.remove(PERSISTENT_VOLUMES, "", "v")
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"] == {"phase": "Lost", "conditions": [ANY]}
    assert w.events == [("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!")]
    volume(w, "v")
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"] == {
        "conditions": [ANY],
        "phase": "Bound",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
    }


def test_a_bound_claim_without_the_name_of_its_volume_is_lost() -> None:
    w = world()
    volume(w, "v")
    claim(w, "c", cls="", **{BIND_COMPLETED: "yes"})
    w.settle()
    assert state(w) == {"c": ("Lost", ""), "v": ("Available", "")} and reasons(w) == {"ClaimLost"}


@pytest.mark.parametrize("is_in_view", [False, True])
def test_a_claim_is_not_lost_because_the_view_of_volumes_is_behind(is_in_view: bool) -> None:
    w = world()
    if is_in_view:
        volume(w, "v", claimRef={"namespace": "a", "name": "earlier"})
    w.stalled.add(PERSISTENT_VOLUMES)
    claim(w, "c", cls="", **{BIND_COMPLETED: "yes"})
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"volumeName": "v"})
    volume(w, "v", claimRef=reference(w))
    assert not w.plan(BINDER, "a/c").writes


@pytest.mark.parametrize("edit", [None, {"uid": None}, {"name": "typo"}])
def test_a_damaged_claim_reference_is_repaired(edit: dict[str, Any] | None) -> None:
    w = bound()
    claim(w, "waiting", cls="")
    w.settle()
    change(w, PERSISTENT_VOLUMES, "v", spec={"claimRef": edit})
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "waiting": ("Pending", ""), "v": ("Bound", "c")}
    assert w.of(PERSISTENT_VOLUMES)[0]["spec"]["claimRef"]["uid"] == reference(w)["uid"]


@pytest.mark.parametrize("spec", [{}, {"volumeName": "absent"}])
def test_an_unbound_claim_with_a_restored_status_is_pending_again(spec: dict[str, str]) -> None:
    w = world()
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec=spec, status={"phase": "Bound", "capacity": {"storage": "1Gi"}})
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"] == {"phase": "Pending"}


@pytest.mark.parametrize(
    ("annotations", "policy", "phase", "expected"),
    [
        ({PROVISIONED_BY: "x/y"}, "Delete", "Pending", ("Released", "c")),
        ({PROVISIONED_BY: "x/y"}, "Delete", "Bound", ("Available", "c")),
        ({PROVISIONED_BY: "x/y"}, "Retain", "Pending", ("Available", "c")),
        ({PROVISIONED_BY: "x/y", BOUND_BY_CONTROLLER: "yes"}, "Delete", "Available", ("Available", "")),
        ({BOUND_BY_CONTROLLER: "yes"}, "Retain", "Bound", ("Available", "")),
        ({}, "Delete", "Pending", ("Available", "c")),
    ],
)
def test_a_second_volume_of_a_claim_is_released_only_if_it_is_new(
    annotations: dict[str, str], policy: str, phase: str, expected: tuple[str, str]
) -> None:
    w = bound()
    volume(w, "second", claimRef=reference(w), persistentVolumeReclaimPolicy=policy)
    change(w, PERSISTENT_VOLUMES, "second", metadata={"annotations": annotations}, status={"phase": phase})
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "v": ("Bound", "c"), "second": expected}
    assert BOUND_BY_CONTROLLER not in w.objects[PERSISTENT_VOLUMES, "", "second"]["metadata"]["annotations"]


def test_a_volume_is_not_given_to_a_claim_that_only_the_view_still_has() -> None:
    w = world()
    claim(w, "c", cls="")
    w.settle()
    w.stalled.add(PERSISTENT_VOLUME_CLAIMS)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    volume(w, "v", claimRef=BY_NAME, **DELETE)
    w.step(BINDER, "/v")
    assert w.of(PERSISTENT_VOLUMES)[0]["spec"]["claimRef"] == BY_NAME


def test_volumes_that_arrive_together_reach_all_waiting_claims_in_any_order() -> None:
    w = world()
    for number in range(3):
        claim(w, f"c{number}", cls="")
    w.settle()
    for number in range(3):
        volume(w, f"v{number}", f"{3 - number}Gi")
    w.settle()
    assert [state(w)[f"c{number}"] for number in range(3)] == [("Bound", "v2"), ("Bound", "v1"), ("Bound", "v0")]


def test_a_deleted_volume_is_released_when_its_claim_went_unnoticed() -> None:
    w = bound()
    w.end(w.of(PERSISTENT_VOLUMES)[0], PERSISTENT_VOLUMES)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.step(BINDER, "/v")
    assert state(w) == {"v": ("Released", "c")}


@pytest.mark.parametrize("provisioner", ["kubernetes.io/no-provisioner", "x/y"])
def test_for_a_class_that_waits_the_scheduler_chooses_and_the_binder_completes(provisioner: str) -> None:
    w = world()
    change(w, STORAGE_CLASSES, "by-hand", provisioner=provisioner)
    volume(w, "small", cls="by-hand")
    volume(w, "chosen", "9Gi", cls="by-hand")
    claim(w, "c", cls="by-hand")
    w.settle()
    assert state(w)["c"] == ("Pending", "") and reasons(w) == {"WaitForFirstConsumer"}
    change(
        w,
        PERSISTENT_VOLUMES,
        "chosen",
        metadata={"annotations": {BOUND_BY_CONTROLLER: "yes"}},
        spec={"claimRef": reference(w)},
    )
    w.settle()
    assert state(w) == {"c": ("Bound", "chosen"), "chosen": ("Bound", "c"), "small": ("Available", "")}


def test_a_claim_with_a_chosen_node_waits_for_its_provisioner_although_a_volume_is_free() -> None:
    w = world()
    change(w, STORAGE_CLASSES, "by-hand", provisioner="x/y")
    volume(w, "free", cls="by-hand")
    w.settle()
    claim(w, "c", cls="by-hand", **CHOSEN)
    w.settle()
    assert (
        state(w)["c"] == ("Pending", "")
        and w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"][PROVISIONER] == "x/y"
    )


@pytest.mark.parametrize(
    ("chosen", "disk", "phase"), [("n1", "n1", "Bound"), ("n1", "n2", "Pending"), ("n2", "n2", "Pending")]
)
def test_a_node_that_an_earlier_scheduler_chose_gives_a_volume_or_is_withdrawn(
    chosen: str, disk: str, phase: str
) -> None:
    w = world()
    volume(w, "v", cls="by-hand", **on(disk))
    w.settle()
    claim(w, "c", cls="by-hand", **{SELECTED_NODE: chosen})
    w.settle()
    assert state(w)["c"][0] == phase
    assert (SELECTED_NODE in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["annotations"]) is (phase == "Bound")


@pytest.mark.parametrize("provisioner", ["kubernetes.io/no-provisioner", "kubernetes.io/glusterfs"])
def test_a_provisioner_that_would_be_built_in_is_reported_as_missing(provisioner: str) -> None:
    w = world()
    w.put(STORAGE_CLASSES, {"metadata": {"name": "x"}, "provisioner": provisioner})
    claim(w, "c", cls="x")
    w.settle()
    assert set(w.events) == {("ProvisioningFailed", f"no volume plugin matched name: {provisioner}")}


@pytest.mark.parametrize(
    ("spec", "annotations", "expected"),
    [
        ({}, {}, "new-a"),
        ({"storageClassName": ""}, {}, ""),
        ({"volumeName": "absent"}, {}, None),
        ({}, {"volume.beta.kubernetes.io/storage-class": ""}, None),
    ],
)
def test_a_claim_without_a_class_gets_a_default_that_comes_later(
    spec: dict[str, str], annotations: dict[str, str], expected: str | None
) -> None:
    w = world()
    claim(w, "c", **annotations)
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"storageClassName": None} | spec)
    w.settle()
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    for name, year in (("a-old", 2020), ("new-b", 2021), ("new-a", 2021)):
        metadata = {"name": name, "annotations": default, "creationTimestamp": f"{year}-01-01T00:00:00Z"}
        w.put(STORAGE_CLASSES, {"metadata": metadata, "provisioner": "x/y"})
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["spec"].get("storageClassName") == expected


def test_a_claim_follows_the_access_modes_of_its_volume_but_the_size_only_on_request() -> None:
    w = bound()
    modes = ["ReadWriteOnce", "ReadOnlyMany"]
    change(w, PERSISTENT_VOLUMES, "v", spec={"accessModes": modes, "capacity": {"storage": "2Gi"}})
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"] == {
        "phase": "Bound",
        "accessModes": modes,
        "capacity": {"storage": "1Gi"},
        "conditions": [ANY],
    }
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"resources": {"requests": {"storage": "2Gi"}}})
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["capacity"] == {"storage": "2Gi"} and not w.events


def test_a_larger_request_waits_for_an_external_controller() -> None:
    w = bound()
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"resources": {"requests": {"storage": "2Gi"}}})
    w.settle()
    assert w.events == [("ExternalExpanding", "waiting for an external controller to expand this PVC")]


@pytest.mark.parametrize(
    ("policy", "annotations", "failure"),
    [
        ("Retain", {}, ""),
        ("Delete", {PROVISIONED_BY: "x/y"}, ""),
        ("Delete", {"pv.kubernetes.io/migrated-to": "driver"}, ""),
        ("Delete", {}, "no deletable volume plugin matched"),
        ("Delete", {PROVISIONED_BY: "kubernetes.io/glusterfs"}, "no volume plugin matched name"),
        ("Recycle", {}, "No recycler plugin found"),
    ],
)
def test_a_released_volume_fails_if_nobody_can_reclaim_it(
    policy: str, annotations: dict[str, str], failure: str
) -> None:
    w = bound(persistentVolumeReclaimPolicy=policy)
    annotate(w, "v", annotations)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.settle()
    status = w.of(PERSISTENT_VOLUMES)[0]["status"]
    assert status["phase"] == ("Failed" if failure else "Released") and failure in status.get("message", "")
    assert [text for _, text in w.events] == ([status["message"]] if failure else [])


def test_a_released_local_volume_fails_with_kubernetes_message() -> None:
    w = bound(persistentVolumeReclaimPolicy="Delete", hostPath=None, local={"path": "/d"})
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.settle()
    assert w.of(PERSISTENT_VOLUMES)[0]["status"]["message"].endswith('"v": no volume plugin matched')


@pytest.mark.parametrize("phase", ["Pending", "Lost"])
def test_a_claim_that_calls_itself_bound_gets_no_volume_of_another_class(phase: str) -> None:
    w = world()
    volume(w, "v", storageClassName="gold")
    claim(w, "c", cls="", **{BIND_COMPLETED: "yes"})
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec={"volumeName": "v"}, status={"phase": phase})
    w.settle()
    assert (state(w)["c"][0], state(w)["v"][0]) == (phase, "Available")
    assert reasons(w) == {"VolumeMismatch"}


@pytest.mark.parametrize(
    ("cls", "spec", "annotations"),
    [
        ("", {}, {}),
        ("", {"volumeName": "v"}, {}),
        ("", {"volumeName": "v"}, {BIND_COMPLETED: "yes"}),
        ("", {"selector": {"matchExpressions": [{"key": "any", "operator": "DoesNotExist"}]}}, {}),
        ("by-hand", {}, CHOSEN),
    ],
)
def test_a_tenant_gets_a_free_volume_only_once_it_is_reserved(cls, spec, annotations) -> None:
    w = world()
    w.put(NAMESPACES, {"metadata": {"name": "a", "labels": {ISOLATED: "true"}}})
    volume(w, "v", cls=cls)
    claim(w, "c", cls=cls, **annotations)
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", spec=spec)
    w.settle()
    assert (state(w)["c"][0], state(w)["v"]) == ("Pending", ("Available", ""))
    assert any("claimRef" in text for _, text in w.events)
    change(w, PERSISTENT_VOLUMES, "v", spec={"claimRef": BY_NAME})
    w.settle()
    assert state(w) == {"c": ("Bound", "v"), "v": ("Bound", "c")}


def test_a_tenant_gets_a_local_volume_only_once_that_is_granted() -> None:
    w = world()
    w.put(NAMESPACES, {"metadata": {"name": "a", "labels": {ISOLATED: "true", LOCAL_VOLUMES: "false"}}})
    claim(w, "c", **CHOSEN)
    w.settle()
    assert state(w) == {"c": ("Pending", "")}
    change(w, NAMESPACES, "a", metadata={"labels": {LOCAL_VOLUMES: "true"}})
    w.settle()
    assert state(w)["c"][0] == "Bound"
