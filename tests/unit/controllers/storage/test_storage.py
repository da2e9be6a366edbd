"""Goal: claims get volumes, volumes are deleted with their claims, and nothing is lost that is still in use. Method:
all storage controllers together on plain dicts; the test acts as the scheduler."""

import random
from functools import partial
from typing import Any

import pytest
from knarr.client.protocol import Resource
from knarr.client.resources import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    STORAGE_CLASSES,
    VOLUME_ATTRIBUTES_CLASSES,
)
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.runtime.plan import Write
from knarr.controllers.storage import (
    ephemeral_volume,
    local_path,
    persistentvolume_binder,
    pv_protection,
    pvc_protection,
    vac_protection,
)

from tests.unit.controllers.support import World

MODULES = (persistentvolume_binder, local_path, pvc_protection, pv_protection, vac_protection, ephemeral_volume)
CHOSEN = {"volume.kubernetes.io/selected-node": "n1"}


def world() -> World:
    made = World(*(module.CONTROLLER for module in MODULES))
    labels = {"kubernetes.io/hostname": "n1"}
    status = {"daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}}
    metadata = {"name": "n1", "labels": labels, "annotations": {"knarr.dev/volumes": "/v"}}
    made.put(NODES, {"metadata": metadata, "status": status})
    for name, provisioner in (("local-path", local_path.NAME), ("by-hand", "kubernetes.io/no-provisioner")):
        waits = {"volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete", "allowVolumeExpansion": True}
        made.put(STORAGE_CLASSES, {"metadata": {"name": name}, "provisioner": provisioner, **waits})
    return made


def claim(w: World, name: str, storage: str = "1Gi", cls: str = "local-path", **annotations: str) -> dict[str, Any]:
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": cls, "resources": {"requests": {"storage": storage}}}
    metadata = {"name": name, "namespace": "a", "annotations": annotations, "finalizers": [pvc_protection.FINALIZER]}
    return w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}})


def volume(w: World, name: str, storage: str = "1Gi", cls: str = "", **spec: Any) -> dict[str, Any]:
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": storage}, "storageClassName": cls, **spec}
    return w.put(PERSISTENT_VOLUMES, {"metadata": {"name": name}, "spec": {"hostPath": {"path": "/d"}, **spec}})


def change(w: World, resource: Resource, name: str, **patch: Any) -> None:
    """A user's merge patch."""
    w.write(Write("patch", resource, "a" if resource.namespaced else "", name, patch))


def state(w: World) -> dict[str, tuple[str, str]]:
    """Phase and partner of everything."""
    claims = {
        c["metadata"]["name"]: (c["status"]["phase"], c["spec"].get("volumeName", ""))
        for c in w.of(PERSISTENT_VOLUME_CLAIMS)
    }
    volumes = {
        v["metadata"]["name"]: (v["status"]["phase"], (v["spec"].get("claimRef") or {}).get("name", ""))
        for v in w.of(PERSISTENT_VOLUMES)
    }
    return claims | volumes


def test_the_smallest_volume_that_fits_is_taken_and_kept() -> None:
    w = world()
    for name, storage in (("large", "9Gi"), ("small", "500Mi"), ("right", "2Gi")):
        volume(w, name, storage)
    claim(w, "c", cls="")
    w.settle()
    assert state(w) == {
        "c": ("Bound", "right"), "right": ("Bound", "c"), "large": ("Available", ""), "small": ("Available", ""),
    }  # fmt: skip
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["capacity"] == {"storage": "2Gi"}
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    claim(w, "c", cls="")
    w.settle()
    assert state(w)["right"] == ("Released", "c") and state(w)["c"] == ("Bound", "large"), (
        "its data is the first claim's"
    )


def test_a_volume_made_later_goes_to_the_oldest_claim() -> None:
    w = world()
    claim(w, "first", cls="")
    claim(w, "second", cls="")
    w.settle()
    assert ("FailedBinding", "no persistent volumes available for this claim and no storage class is set") in w.events
    volume(w, "v")
    w.settle()
    assert state(w) == {"first": ("Bound", "v"), "second": ("Pending", ""), "v": ("Bound", "first")}


def test_a_volume_may_name_its_claim_and_a_claim_its_volume() -> None:
    w = world()
    volume(w, "kept", claimRef={"namespace": "a", "name": "c"})
    volume(w, "free")
    w.settle()
    claim(w, "other", cls="")
    claim(w, "c", cls="")
    w.settle()
    assert state(w)["c"] == ("Bound", "kept") and state(w)["other"] == ("Bound", "free")


def test_a_folder_is_made_where_the_first_pod_runs_and_goes_with_its_claim() -> None:
    w = world()
    made = claim(w, "c")
    w.settle()
    assert state(w) == {"c": ("Pending", "")} and tuple({e[0] for e in w.events}) == ("WaitForFirstConsumer",)
    made["metadata"]["annotations"] = CHOSEN
    w.put(PERSISTENT_VOLUME_CLAIMS, made)
    w.settle()
    name = f"pvc-{made['metadata']['uid']}"
    assert state(w) == {"c": ("Bound", name), name: ("Bound", "c")}
    spec = w.of(PERSISTENT_VOLUMES)[0]["spec"]
    assert spec["local"] == {"path": f"/v/{name}"} and spec["persistentVolumeReclaimPolicy"] == "Delete"
    grown = w.of(PERSISTENT_VOLUME_CLAIMS)[0]
    grown["spec"]["resources"]["requests"]["storage"] = "3Gi"
    w.put(PERSISTENT_VOLUME_CLAIMS, grown)
    w.settle()
    assert (
        w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["capacity"]
        == w.of(PERSISTENT_VOLUMES)[0]["spec"]["capacity"]
        == {"storage": "3Gi"}
    )
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.settle()
    assert state(w) == {} and w.asked == [f"nodes/n1/proxy/volumes/{name}/remove"]


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"accessModes": ["ReadWriteMany"]}, "can only be ReadWriteOnce"),
        ({"volumeMode": "Block"}, "block volumes are not supported"),
        ({"dataSource": {"kind": "PersistentVolumeClaim", "name": "x"}}, "dataSource is not supported"),
        ({"selector": {"matchLabels": {"disk": "fast"}}}, "a selector only chooses among existing volumes"),
    ],
)
def test_what_a_folder_cannot_be_is_said(changed: dict[str, Any], why: str) -> None:
    w = world()
    made = claim(w, "c", **CHOSEN)
    made["spec"] |= changed
    w.put(PERSISTENT_VOLUME_CLAIMS, made)
    w.settle()
    assert state(w) == {"c": ("Pending", "")} and any(why in text for _, text in w.events), w.events


def test_what_is_used_stays() -> None:
    w = world()
    made = claim(w, "c", **CHOSEN)
    pod = {"metadata": {"name": "p", "namespace": "a"}, "spec": {"nodeName": "n1", "volumes": []}}
    pod["spec"]["volumes"] = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]  # type: ignore[index]
    w.put(PODS, pod)
    w.settle()
    made = w.of(PERSISTENT_VOLUME_CLAIMS)[0]
    made["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    w.put(PERSISTENT_VOLUME_CLAIMS, made)
    w.settle()
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["finalizers"] == [pvc_protection.FINALIZER]
    w.remove(PODS, "a", "p")
    w.settle()
    assert "finalizers" not in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]


def test_an_ephemeral_volume_has_a_claim_of_its_pod() -> None:
    w = world()
    template = {"metadata": {"labels": {"k": "v"}}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {}}}
    volumes = [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": template}}]
    w.put(PODS, {"metadata": {"name": "p", "namespace": "a"}, "spec": {"volumes": volumes}})
    w.settle()
    [made] = w.of(PERSISTENT_VOLUME_CLAIMS)
    assert made["metadata"]["name"] == "p-tmp" and made["metadata"]["labels"] == {"k": "v"}
    assert made["metadata"]["ownerReferences"][0]["name"] == "p"


def sometimes(rng: random.Random) -> bool:
    return rng.random() < 0.3


def test_it_settles_whatever_fails_on_the_way() -> None:
    """No claim gets two volumes, no volume two claims."""
    for seed in range(30):
        rng, w = random.Random(seed), world()
        for number in range(4):
            volume(w, f"v{number}", f"{number + 1}Gi")
            claim(w, f"c{number}", f"{rng.randint(1, 4)}Gi", cls=rng.choice(["", "local-path"]), **CHOSEN)
        fails = partial(sometimes, rng)
        for _ in range(200):
            for controller, key in w.told():
                w.step(controller, key, fails=fails)
            if not w.told_any():
                break
        w.settle()
        bound = [(name, partner) for name, (phase, partner) in state(w).items() if phase == "Bound"]
        assert len({partner for _, partner in bound}) == len(bound) and all(
            state(w)[b] == ("Bound", a) for a, b in bound
        )
        for controller in w.controllers:
            for item in (*w.of(PERSISTENT_VOLUME_CLAIMS), *w.of(PERSISTENT_VOLUMES)):
                meta = item["metadata"]
                assert not w.plan(controller, f"{meta.get('namespace', '')}/{meta['name']}").writes, "it has settled"


def test_a_class_of_attributes_stays_while_a_volume_has_it() -> None:
    w = world()
    gold = w.put(VOLUME_ATTRIBUTES_CLASSES, {"metadata": {"name": "gold", "finalizers": [vac_protection.FINALIZER]}})
    volume(w, "v", volumeAttributesClassName="gold")
    w.end(gold, VOLUME_ATTRIBUTES_CLASSES)
    w.settle()
    assert [item["metadata"]["name"] for item in w.of(VOLUME_ATTRIBUTES_CLASSES)] == ["gold"]
    w.remove(PERSISTENT_VOLUMES, "", "v")
    w.settle()
    assert not w.of(VOLUME_ATTRIBUTES_CLASSES)


def test_a_volume_is_not_released_because_the_view_lacks_its_claim() -> None:
    w = world()
    w.stalled.add(PERSISTENT_VOLUME_CLAIMS)
    uid = claim(w, "c")["metadata"]["uid"]
    volume(w, "v", claimRef={"namespace": "a", "name": "c", "uid": uid})
    w.step("persistentvolume-binder", "/v")
    assert "status" not in w.of(PERSISTENT_VOLUMES)[0]


def test_a_claim_is_protected_for_a_pod_that_the_view_lacks() -> None:
    w = world()
    w.stalled.add(PODS)
    spec = {"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "used"}}]}
    w.put(PODS, {"metadata": {"name": "p", "namespace": "a"}, "spec": spec})
    for name in ("used", "unused"):
        w.end(claim(w, name), PERSISTENT_VOLUME_CLAIMS)
    w.settle()
    assert list(state(w)) == ["used"]


@pytest.mark.parametrize(
    ("change", "view_is_behind"),
    [
        ({"persistentVolumeReclaimPolicy": "Retain"}, True),
        ({"claimRef": None}, False),
        ({"claimRef": {"namespace": "a", "name": "next"}}, False),
        ({"claimRef": {"namespace": "a", "name": "next", "uid": "alive"}}, False),
        ({"local": {"path": "/elsewhere"}}, False),
        ({"nodeAffinity": {"required": {"nodeSelectorTerms": [{}]}}}, False),
    ],
)
def test_the_phase_released_alone_deletes_no_data(change: dict[str, Any], view_is_behind: bool) -> None:
    w = world()
    claim(w, "c", **CHOSEN)
    w.settle()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "c")
    w.step("persistentvolume-binder", "a/c")
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": {"namespace": "a", "name": "next", "uid": "alive"}})
    (released,) = w.of(PERSISTENT_VOLUMES)
    assert released["status"]["phase"] == "Released"
    w.stalled = {PERSISTENT_VOLUMES} if view_is_behind else set()
    w.put(PERSISTENT_VOLUMES, released | {"spec": released["spec"] | change})
    w.step("local-path", f"/{released['metadata']['name']}")
    assert w.of(PERSISTENT_VOLUMES) and not w.asked


def test_a_new_volume_has_the_mount_options_of_its_class() -> None:
    w = world()
    w.put(STORAGE_CLASSES, w.of(STORAGE_CLASSES)[0] | {"mountOptions": ["ro"]})
    claim(w, "c", **CHOSEN)
    w.settle()
    assert w.of(PERSISTENT_VOLUMES)[0]["spec"]["mountOptions"] == ["ro"]


def test_a_claim_is_protected_for_a_pod_that_is_newer_than_the_list(monkeypatch: pytest.MonkeyPatch) -> None:
    w = world()
    monkeypatch.setattr(w, "respond", lambda _: {"items": []})
    spec = {"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "used"}}]}
    w.put(PODS, {"metadata": {"name": "p", "namespace": "a"}, "spec": spec})
    for name in ("used", "unused"):
        w.end(claim(w, name), PERSISTENT_VOLUME_CLAIMS)
    w.settle()
    assert list(state(w)) == ["used"]


@pytest.mark.parametrize("volume_first", [True, False])
def test_a_claim_does_not_get_a_volume_of_another_class_by_naming_it(volume_first: bool) -> None:
    w = world()
    made = claim(w, "c", cls="")
    steps = [
        partial(volume, w, "gold", cls="by-hand"),
        partial(w.put, PERSISTENT_VOLUME_CLAIMS, made | {"spec": made["spec"] | {"volumeName": "gold"}}),
    ]
    for step in steps if volume_first else reversed(steps):
        step()
        w.settle()
    assert state(w) == {"c": ("Pending", "gold"), "gold": ("Available", "")}


@pytest.mark.parametrize(("grace", "is_own", "stays"), [(30, True, True), (0, True, False), (30, False, False)])
def test_an_ephemeral_claim_waits_only_for_its_own_pod_until_that_stops(grace: int, is_own: bool, stays: bool) -> None:
    w = World(pvc_protection.CONTROLLER)
    metadata = {"name": "p", "namespace": "a", "finalizers": ["foregroundDeletion"]}
    volumes = [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]
    pod = w.put(PODS, {"metadata": metadata, "spec": {"nodeName": "n1", "volumes": volumes}})
    made = claim(w, "p-v")
    made["metadata"]["ownerReferences"] = [controller_reference(PODS, "p", pod["metadata"]["uid"] if is_own else "old")]
    w.end(made, PERSISTENT_VOLUME_CLAIMS)
    w.settle()
    w.end(pod, grace=grace)
    w.settle()
    assert bool(w.of(PERSISTENT_VOLUME_CLAIMS)) is stays


def test_the_parameters_of_a_class_are_reported_as_ignored() -> None:
    w = world()
    w.put(STORAGE_CLASSES, w.of(STORAGE_CLASSES)[0] | {"parameters": {"nodePath": "/data"}})
    claim(w, "c", **CHOSEN)
    w.settle()
    assert ("ParametersIgnored", 'the parameters nodePath of StorageClass "local-path" have no effect') in w.events
    assert len(w.of(PERSISTENT_VOLUMES)) == 1


@pytest.mark.parametrize(("lister", "is_marked"), [("n1", True), ("n2", False)])
def test_a_volume_is_marked_for_good_once_its_own_node_lists_it(lister: str, is_marked: bool) -> None:
    w = world()
    name = f"pvc-{claim(w, 'c', **CHOSEN)['metadata']['uid']}"
    w.settle()
    for listed in (f"other,{name}", ""):
        w.put(NODES, {"metadata": {"name": lister, "annotations": {"knarr.dev/created-volumes": listed}}})
        w.settle()
        assert (local_path.CREATED in w.of(PERSISTENT_VOLUMES)[0]["metadata"]["annotations"]) is is_marked


@pytest.mark.parametrize(
    ("resource", "finalizer"),
    [
        (PERSISTENT_VOLUME_CLAIMS, pvc_protection.FINALIZER),
        (PERSISTENT_VOLUMES, pv_protection.FINALIZER),
        (VOLUME_ATTRIBUTES_CLASSES, vac_protection.FINALIZER),
    ],
)
def test_a_missing_protection_finalizer_is_added_unless_the_object_is_deleted(
    resource: Resource, finalizer: str
) -> None:
    w = world()
    for name, deleted in (("live", {}), ("deleted", {"deletionTimestamp": "2026-01-01T00:00:00Z"})):
        metadata = {"name": name, "finalizers": ["other"], **deleted} | (
            {"namespace": "a"} if resource.namespaced else {}
        )
        w.put(resource, {"metadata": metadata})
    w.settle()
    assert [item["metadata"]["finalizers"] for item in w.of(resource)] == [["other", finalizer], ["other"]]


@pytest.mark.parametrize(
    "naming",
    [
        {"spec": {"volumeAttributesClassName": "gold"}},
        {"status": {"currentVolumeAttributesClassName": "gold"}},
        {"status": {"modifyVolumeStatus": {"targetVolumeAttributesClassName": "gold"}}},
    ],
)
def test_a_class_of_attributes_stays_while_a_claim_names_it_anywhere(naming: dict[str, Any]) -> None:
    w = World(vac_protection.CONTROLLER)
    gold = w.put(VOLUME_ATTRIBUTES_CLASSES, {"metadata": {"name": "gold", "finalizers": [vac_protection.FINALIZER]}})
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": {"namespace": "a", "name": "c"}, **naming})
    w.end(gold, VOLUME_ATTRIBUTES_CLASSES)
    w.settle()
    assert w.of(VOLUME_ATTRIBUTES_CLASSES)
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": {"namespace": "a", "name": "c"}})
    w.settle()
    assert not w.of(VOLUME_ATTRIBUTES_CLASSES)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_foreign_claim_in_the_way_of_an_ephemeral_one_is_reported_and_replaced_when_gone(is_deleted: bool) -> None:
    w = World(ephemeral_volume.CONTROLLER)
    claim(w, "my-pod-my-tmp")
    volumes = [{"name": "my-tmp", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]
    pod = w.put(PODS, {"metadata": {"name": "my-pod", "namespace": "a"}, "spec": {"volumes": volumes}})
    w.settle()
    why = "ephemeral volume my-tmp: PVC a/my-pod-my-tmp was not created for pod a/my-pod (pod is not owner)"
    assert set(w.events) == {("FailedBinding", why)}
    if is_deleted:
        w.end(pod, grace=30)
    w.remove(PERSISTENT_VOLUME_CLAIMS, "a", "my-pod-my-tmp")
    w.settle()
    owners = [each["metadata"]["ownerReferences"][0]["name"] for each in w.of(PERSISTENT_VOLUME_CLAIMS)]
    assert owners == ([] if is_deleted else ["my-pod"])


def test_a_bound_claim_says_whether_a_pod_needs_it() -> None:
    def conditions() -> dict[str, str]:
        w.settle()
        return {each["type"]: each["status"] for each in w.of(PERSISTENT_VOLUME_CLAIMS)[0]["status"]["conditions"]}

    w = world()
    claim(w, "c", cls="")
    change(w, PERSISTENT_VOLUME_CLAIMS, "c", status={"conditions": [{"type": "Other", "status": "True"}]})
    assert "Unused" not in conditions()
    volume(w, "v")
    assert conditions() == {"Other": "True", "Unused": "True"}
    spec = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}
    running = {"containerStatuses": [{"state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}]}
    deleted = {"deletionGracePeriodSeconds": 30}
    for meta, status, unused in (
        ({}, {}, False),
        ({}, {"phase": "Failed"}, True),
        (deleted, running, False),
        (deleted, {}, True),
    ):
        w.put(PODS, {"metadata": {"namespace": "a", "name": "p"} | meta, "spec": spec, "status": status})
        assert conditions()["Unused"] == str(unused)


def test_pods_without_claims_do_not_wake_the_protection_of_claims() -> None:
    w = World(pvc_protection.CONTROLLER)
    w.put(PODS, {"metadata": {"namespace": "a", "name": "p"}, "spec": {"volumes": [{"name": "v", "emptyDir": {}}]}})
    assert not w.told()
