"""StatefulSet: tests of single decisions, and a check that the controller settles and then stops writing.

Sizes, templates, policies, readiness and failed writes vary. Once nothing fails any more, there must be a pod for
each ordinal, all except those below the partition must have the newest template, and the next reconcile must not
write anything.
"""

import random
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONTROLLER_REVISIONS, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from knarr.codec import json_dumps
from knarr.controllers.workloads import _revisions, statefulset

from tests.unit.controllers.support import World, make_ready, settle

LABELS = {"app": "db"}
ROLLING: Object = {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}}


def body(replicas: int, image: str = "a", **spec: Any) -> Object:
    template = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "image": image}]}}
    given = {"replicas": replicas, "selector": {"matchLabels": LABELS}, "template": template, "serviceName": "db"}
    given |= ROLLING | {"podManagementPolicy": "OrderedReady", "revisionHistoryLimit": 10} | spec
    return {"metadata": {"name": "db", "namespace": "n"}, "spec": given}


def world(*args: Any, **spec: Any) -> World:
    w = World(statefulset.CONTROLLER)
    w.put(STATEFUL_SETS, body(*args, **spec))
    return w


def change(w: World, *args: Any, **spec: Any) -> None:
    w.put(STATEFUL_SETS, w.of(STATEFUL_SETS)[0] | {"spec": body(*args, **spec)["spec"]})


def names(w: World) -> list[str]:
    return sorted(pod["metadata"]["name"] for pod in w.of(PODS))


def images(w: World) -> dict[str, str]:
    return {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in w.of(PODS)}


def pod(w: World, name: str) -> Object:
    return w.objects[PODS, "n", name]


def test_pods_are_made_one_after_the_other() -> None:
    w = world(3)
    for made in (["db-0"], ["db-0", "db-1"], ["db-0", "db-1", "db-2"]):
        w.settle()
        assert names(w) == made, "the next one waits until this one is ready"
        make_ready(w)
    settle(w)
    status = w.of(STATEFUL_SETS)[0]["status"]
    assert [status[f"{what}Replicas"] for what in ("ready", "available", "current", "updated")] == [3] * 4
    assert status["currentRevision"] == status["updateRevision"] == w.of(CONTROLLER_REVISIONS)[0]["metadata"]["name"]
    assert w.events[0] == ("SuccessfulCreate", "Create Pod db-0 in StatefulSet db successful")


def test_a_pod_has_an_identity_of_its_own() -> None:
    w = world(1)
    w.settle()
    (made,) = w.of(PODS)
    (revision,) = w.of(CONTROLLER_REVISIONS)
    assert made["metadata"]["labels"] == LABELS | {
        "statefulset.kubernetes.io/pod-name": "db-0",
        "apps.kubernetes.io/pod-index": "0",
        "controller-revision-hash": revision["metadata"]["name"],
    }
    assert (made["spec"]["hostname"], made["spec"]["subdomain"]) == ("db-0", "db")
    assert made["metadata"]["ownerReferences"][0]["kind"] == "StatefulSet"


def test_parallel_pods_are_made_at_once_from_the_first_ordinal() -> None:
    w = world(3, podManagementPolicy="Parallel", ordinals={"start": 5})
    w.settle()
    assert names(w) == ["db-5", "db-6", "db-7"]


def test_scaled_down_from_the_last() -> None:
    w = world(3)
    settle(w)
    change(w, 1)
    w.settle()
    leaving = [one["metadata"]["name"] for one in w.of(PODS) if "deletionTimestamp" in one["metadata"]]
    assert leaving == ["db-2"], "one at a time"
    settle(w)
    assert names(w) == ["db-0"]


def test_an_update_goes_from_the_last_to_the_partition_and_back_again() -> None:
    w = world(3)
    settle(w)
    partition = {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}}
    change(w, 3, "b", **partition)
    settle(w)
    assert images(w) == {"db-0": "a", "db-1": "b", "db-2": "b"}
    status = w.of(STATEFUL_SETS)[0]["status"]
    assert status["currentRevision"] != status["updateRevision"]
    assert (status["currentReplicas"], status["updatedReplicas"]) == (1, 2)
    w.remove(PODS, "n", "db-0")
    settle(w)
    assert images(w)["db-0"] == "a", "below the partition a pod is made anew as it was"
    change(w, 3, "b")
    settle(w)
    assert set(images(w).values()) == {"b"}
    change(w, 3, "a")
    settle(w)
    assert set(images(w).values()) == {"a"}
    numbers = {row["data"]["spec"]["template"]["spec"]["containers"][0]["image"]: row["revision"]
               for row in w.of(CONTROLLER_REVISIONS)}  # fmt: skip
    assert numbers == {"b": 2, "a": 3}, "going back takes up the old revision"


def test_on_delete_replaces_what_somebody_deletes() -> None:
    w = world(2, updateStrategy={"type": "OnDelete"})
    settle(w)
    change(w, 2, "b", updateStrategy={"type": "OnDelete"})
    settle(w)
    assert images(w) == {"db-0": "a", "db-1": "a"}
    w.remove(PODS, "n", "db-0")
    settle(w)
    assert images(w) == {"db-0": "b", "db-1": "a"}
    assert w.of(STATEFUL_SETS)[0]["status"]["currentRevision"] == w.of(CONTROLLER_REVISIONS)[0]["metadata"]["name"]
    w.remove(PODS, "n", "db-1")
    settle(w)
    status = w.of(STATEFUL_SETS)[0]["status"]
    assert (status["currentRevision"], status["currentReplicas"]) == (status["updateRevision"], 2), "it is complete"


def test_without_a_partition_a_pod_that_ends_at_once_comes_back_updated() -> None:
    """`type: RollingUpdate` alone gets no default partition."""
    strategy = {"type": "RollingUpdate"}
    w = world(2, updateStrategy=strategy)
    settle(w)
    change(w, 2, "b", updateStrategy=strategy)
    w.step("statefulset", "n/db")
    w.end(pod(w, "db-1"))
    w.settle()
    assert images(w) == {"db-0": "a", "db-1": "b"}


def test_a_pod_whose_name_is_taken_does_not_hold_up_parallel_ones() -> None:
    w = world(3, podManagementPolicy="Parallel")
    w.put(PODS, {"metadata": {"name": "db-0", "namespace": "n"}, "spec": {}})
    w.step("statefulset", "n/db")
    assert names(w) == ["db-0", "db-1", "db-2"]


def test_a_pod_with_a_timestamp_in_its_name_is_no_member() -> None:
    w = world(1)
    w.put(PODS, {"metadata": {"name": "db-20260101120000", "namespace": "n", "labels": LABELS}, "spec": {}})
    settle(w)
    assert names(w) == ["db-0", "db-20260101120000"]


def disown(w: World, resource: Resource) -> None:
    for item in w.of(resource):
        w.put(resource, item | {"metadata": item["metadata"] | {"ownerReferences": []}})


def test_a_set_that_is_created_again_keeps_its_pods_while_their_revision_is_not_yet_orphaned() -> None:
    w = world(2)
    settle(w)
    before = [one["metadata"]["uid"] for one in w.of(PODS)]
    w.remove(STATEFUL_SETS, "n", "db")
    disown(w, PODS)
    new = w.put(STATEFUL_SETS, body(2))
    settle(w)
    assert [one["metadata"]["uid"] for one in w.of(PODS)] == before
    disown(w, CONTROLLER_REVISIONS)
    w.settle()
    (revision,) = w.of(CONTROLLER_REVISIONS)
    assert revision["metadata"]["ownerReferences"][0]["uid"] == new["metadata"]["uid"]


def test_a_revision_that_is_deleted_with_an_earlier_set_is_created_again() -> None:
    w = world(0)
    w.settle()
    w.remove(STATEFUL_SETS, "n", "db")
    w.put(STATEFUL_SETS, body(0))
    w.settle()
    name = w.of(STATEFUL_SETS)[0]["status"]["updateRevision"]
    w.remove(CONTROLLER_REVISIONS, "n", name)
    w.settle()
    assert [row["metadata"]["name"] for row in w.of(CONTROLLER_REVISIONS)] == [name]


def test_a_revision_of_an_older_kubernetes_stands_for_the_same_template() -> None:
    w = world(1)
    data = _revisions.revision_data(body(1)["spec"]["template"])
    data["spec"]["template"]["metadata"]["creationTimestamp"] = None
    meta = {"name": "db-old", "namespace": "n", "labels": LABELS}
    w.put(CONTROLLER_REVISIONS, {"metadata": meta, "data": data, "revision": 1})
    settle(w)
    assert len(w.of(CONTROLLER_REVISIONS)) == 1 and w.of(STATEFUL_SETS)[0]["status"]["updateRevision"] == "db-old"


def test_a_pod_that_has_ended_is_made_anew() -> None:
    w = world(2)
    settle(w)
    before = pod(w, "db-1")
    w.put(PODS, before | {"status": {"phase": "Failed"}})
    settle(w)
    assert pod(w, "db-1")["metadata"]["uid"] != before["metadata"]["uid"]


def test_available_only_after_a_while() -> None:
    w = world(2, minReadySeconds=60)
    w.settle()
    make_ready(w)
    w.now = max(w.now, w.now.replace(second=0, microsecond=0))
    plan = w.plan("statefulset", "n/db")
    assert names(w) == ["db-0"] and plan.requeue_after is not None and 0 < plan.requeue_after <= 60.01
    w.now += timedelta(seconds=61)
    w.step("statefulset", "n/db")
    assert names(w) == ["db-0", "db-1"]


def test_strangers_are_adopted_by_name_and_released_by_label() -> None:
    w = World(statefulset.CONTROLLER)
    for name in ("db-0", "web-0", "db-01"):
        w.put(PODS, {"metadata": {"name": name, "namespace": "n", "labels": LABELS}, "spec": {"nodeName": "x"}})
    w.put(STATEFUL_SETS, body(1, updateStrategy={"type": "OnDelete"}))
    settle(w)
    owned = {one["metadata"]["name"]: bool(one["metadata"].get("ownerReferences")) for one in w.of(PODS)}
    assert owned == {"db-0": True, "web-0": False, "db-01": False}
    assert pod(w, "db-0")["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] == "db-0"
    found = pod(w, "db-0")
    w.put(PODS, found | {"metadata": found["metadata"] | {"labels": {"app": "other"}}})
    w.step("statefulset", "n/db")
    assert pod(w, "db-0")["metadata"]["ownerReferences"] == [], "a new db-0 has to wait until this one is gone"


def test_history_beyond_the_limit_goes() -> None:
    w = world(1, "0", revisionHistoryLimit=1)
    for image in "123":
        settle(w)
        change(w, 1, image, revisionHistoryLimit=1)
    settle(w)
    kept = {row["data"]["spec"]["template"]["spec"]["containers"][0]["image"] for row in w.of(CONTROLLER_REVISIONS)}
    assert kept == {"2", "3"}


def test_one_that_is_deleted_only_counts() -> None:
    w = world(2)
    settle(w)
    found = w.of(STATEFUL_SETS)[0]
    w.put(STATEFUL_SETS, found | {"metadata": found["metadata"] | {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
    w.remove(PODS, "n", "db-0")
    w.settle()
    assert names(w) == ["db-1"] and w.of(STATEFUL_SETS)[0]["status"]["replicas"] == 1


def test_a_name_that_is_taken_is_avoided() -> None:
    w = world(1)
    name = next(x.body["metadata"]["name"] for x in w.plan("statefulset", "n/db").writes if x.verb == "create")
    w.put(CONTROLLER_REVISIONS, {"metadata": {"name": name, "namespace": "n"}, "data": {}, "revision": 1})
    settle(w)
    assert w.of(STATEFUL_SETS)[0]["status"]["collisionCount"] == 1 and names(w) == ["db-0"]


def test_the_hash_is_that_of_kubernetes() -> None:
    """FNV-1 (not 1a) over the text of the patch and the collisions, digit by digit in a safe alphabet."""
    data = _revisions.revision_data({"spec": {"containers": [{"name": "c", "image": "<a>"}]}})
    text = b'{"spec":{"template":{"$patch":"replace","spec":{"containers":[{"image":"\\u003ca\\u003e","name":"c"}]}}}}0'
    assert json_dumps(data) + b"0" == text
    value = 2166136261
    for byte in text:
        value = (value * 16777619 % 2**32) ^ byte
    alphabet = "bcdfghjklmnpqrstvwxz2456789"
    assert next(_revisions.data_hashes(data, 0)) == "".join(alphabet[ord(digit) % 27] for digit in str(value))


CLAIM = {"metadata": {"name": "data", "labels": {"a": "b"}}, "spec": {"accessModes": ["ReadWriteOnce"]}}


def kept(deleted: str, scaled: str) -> Object:
    return {
        "volumeClaimTemplates": [CLAIM],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": deleted, "whenScaled": scaled},
    }


def test_each_pod_has_its_claims() -> None:
    w = world(2, **kept("Retain", "Retain"))
    settle(w)
    claims = {claim["metadata"]["name"]: claim for claim in w.of(PERSISTENT_VOLUME_CLAIMS)}
    assert sorted(claims) == ["data-db-0", "data-db-1"]
    assert claims["data-db-0"]["metadata"]["labels"] == {"a": "b"} | LABELS
    assert "ownerReferences" not in claims["data-db-0"]["metadata"]
    assert pod(w, "db-1")["spec"]["volumes"] == [{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-1"}}]
    change(w, 0, **kept("Retain", "Retain"))
    settle(w)
    assert names(w) == [] and len(w.of(PERSISTENT_VOLUME_CLAIMS)) == 2, "volumes outlive their pods"


@pytest.mark.parametrize(
    ("deleted", "scaled", "owners"),
    [
        ("Retain", "Retain", {"data-db-0": [], "data-db-1": []}),
        ("Delete", "Retain", {"data-db-0": ["StatefulSet"], "data-db-1": ["StatefulSet"]}),
        ("Retain", "Delete", {"data-db-0": [], "data-db-1": ["Pod"]}),
        ("Delete", "Delete", {"data-db-0": ["StatefulSet"], "data-db-1": ["Pod"]}),
    ],
)
def test_who_owns_a_claim_says_when_it_goes(deleted: str, scaled: str, owners: dict[str, list[str]]) -> None:
    """After one of two pods is scaled away."""
    w = world(2, **kept(deleted, scaled))
    settle(w)
    change(w, 1, **kept(deleted, scaled))
    settle(w)
    found = {
        claim["metadata"]["name"]: [owner["kind"] for owner in claim["metadata"].get("ownerReferences", [])]
        for claim in w.of(PERSISTENT_VOLUME_CLAIMS)
    }
    assert found == owners


def test_no_pod_takes_a_claim_that_is_about_to_go() -> None:
    w = world(2, **kept("Retain", "Delete"))
    settle(w)
    change(w, 1, **kept("Retain", "Delete"))
    settle(w)
    change(w, 2, **kept("Retain", "Delete"))
    w.settle()
    assert names(w) == ["db-0"] and w.plan("statefulset", "n/db").requeue_after == 1.0
    w.remove(PERSISTENT_VOLUME_CLAIMS, "n", "data-db-1")
    w.step("statefulset", "n/db")
    settle(w)
    assert names(w) == ["db-0", "db-1"] and len(w.of(PERSISTENT_VOLUME_CLAIMS)) == 2


@settings(max_examples=60, deadline=None)
@given(
    sizes=st.lists(st.tuples(st.integers(0, 5), st.sampled_from("abc")), min_size=1, max_size=4),
    parallel=st.booleans(),
    partition=st.integers(0, 3),
    start=st.integers(0, 2),
    seed=st.integers(0, 2**32),
)
def test_it_settles_whatever_fails_and_then_writes_nothing(
    sizes: list[tuple[int, str]], parallel: bool, partition: int, start: int, seed: int
) -> None:
    rng = random.Random(seed)
    w = World(statefulset.CONTROLLER)
    spec: Object = {
        "podManagementPolicy": "Parallel" if parallel else "OrderedReady",
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}},
        "ordinals": {"start": start},
    } | kept("Retain", "Retain")
    for replicas, image in sizes:
        if w.of(STATEFUL_SETS):
            change(w, replicas, image, **spec)
        else:
            w.put(STATEFUL_SETS, body(replicas, image, **spec))
        for controller, key in w.told():
            w.step(controller, key, lambda: rng.random() < 0.3)
            w.look_again(controller, key)
        make_ready(w, 0.5, rng)
    settle(w)
    replicas, image = sizes[-1]
    assert names(w) == [f"db-{ordinal}" for ordinal in range(start, start + replicas)]
    assert all(images(w)[f"db-{ordinal}"] == image for ordinal in range(start + partition, start + replicas))
    assert w.plan("statefulset", "n/db").writes == []
    status = w.of(STATEFUL_SETS)[0]["status"]
    assert [status.get(f, 0) for f in ("replicas", "readyReplicas", "availableReplicas")] == [replicas] * 3


def being_replaced(w: World) -> list[str]:
    w.settle()
    return [name for name in names(w) if "deletionTimestamp" in pod(w, name)["metadata"]]


@pytest.mark.parametrize("policy", ["OrderedReady", "Parallel"])
@pytest.mark.parametrize(("limit", "partition", "count"), [(2, 0, 2), ("70%", 0, 3), ("1%", 0, 1), (9, 3, 2)])
def test_max_unavailable_pods_are_updated_at_once(policy: str, limit: int | str, partition: int, count: int) -> None:
    strategy = {"rollingUpdate": {"partition": partition, "maxUnavailable": limit}}
    w = world(5, podManagementPolicy=policy)
    settle(w)
    change(w, 5, "b", podManagementPolicy=policy, updateStrategy=strategy)
    assert being_replaced(w) == names(w)[-count:]
    make_ready(w)
    assert not being_replaced(w), "the new pods are not ready yet"
    settle(w)
    assert [images(w)[name] for name in names(w)] == ["a"] * partition + ["b"] * (5 - partition)


@pytest.mark.parametrize("strategy", [ROLLING["updateStrategy"], {"type": "RollingUpdate"}])
def test_a_parallel_set_replaces_its_unavailable_pod_first(strategy: Object) -> None:
    w = world(3, podManagementPolicy="Parallel")
    settle(w)
    w.put(PODS, pod(w, "db-0") | {"status": {"phase": "Running"}})
    change(w, 3, "b", podManagementPolicy="Parallel", updateStrategy=strategy)
    assert being_replaced(w) == ["db-0"]
    make_ready(w)
    assert not being_replaced(w) and images(w) == {"db-0": "b", "db-1": "a", "db-2": "a"}
