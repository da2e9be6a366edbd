"""The claims of a StatefulSet: when they are created, and which owners they get, since an owner takes their data with
it. Each test brings a simulated cluster into one situation. It has no garbage collector, so the owners can be read."""

from datetime import timedelta

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from knarr.controllers.runtime.plan import Write
from knarr.controllers.workloads import statefulset

from tests.unit.controllers.support import Refused, World, settle
from tests.unit.controllers.workloads.test_statefulset import CLAIM, body, change, kept, names, pod, world

OPERATOR = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "operator"}
RETAIN = kept("Retain", "Retain")


def owners(w: World) -> list[list[str]]:
    """The kinds of each claim's owners, by ordinal."""
    claims = sorted(w.of(PERSISTENT_VOLUME_CLAIMS), key=lambda claim: claim["metadata"]["name"])
    return [[owner["kind"] for owner in claim["metadata"].get("ownerReferences", [])] for claim in claims]


def set_metadata(w: World, name: str, **metadata: object) -> None:
    claim = w.objects[PERSISTENT_VOLUME_CLAIMS, "n", name]
    w.put(PERSISTENT_VOLUME_CLAIMS, claim | {"metadata": claim["metadata"] | metadata})


def set_status(w: World, name: str, **status: object) -> None:
    w.put(PODS, pod(w, name) | {"status": status})


def scaling_down() -> World:
    """From three pods to one: db-2 is terminating, and db-1 already owns its claim."""
    w = world(3, **kept("Retain", "Delete"))
    settle(w)
    change(w, 1, **kept("Retain", "Delete"))
    w.settle()
    assert owners(w)[1:] == [["Pod"], ["Pod"]]
    return w


def test_the_deleted_claim_of_a_pending_pod_is_created_again() -> None:
    w = world(1, **RETAIN)
    w.settle()
    set_status(w, "db-0", phase="Pending")
    w.settle()
    w.remove(PERSISTENT_VOLUME_CLAIMS, "n", "data-db-0")
    w.settle()
    assert len(w.of(PERSISTENT_VOLUME_CLAIMS)) == 1


def test_a_claim_without_labels_is_created_again_when_the_scheduler_misses_it() -> None:
    w = world(1, **RETAIN)
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": {"name": "data-db-0", "namespace": "n"}})
    w.settle()
    for message in ("pod has unbound claims", 'persistentvolumeclaim "data-db-0" not found'):
        set_status(w, "db-0", phase="Pending", conditions=[{"type": "PodScheduled", "message": message}])
        w.settle()
        assert len(w.of(PERSISTENT_VOLUME_CLAIMS)) == 1
        w.remove(PERSISTENT_VOLUME_CLAIMS, "n", "data-db-0")
        w.settle()


def test_a_claim_that_is_being_deleted_is_reported_ever_more_rarely() -> None:
    w = world(1, **RETAIN)
    meta = {"name": "data-db-0", "namespace": "n", "deletionTimestamp": "2026-01-01T00:00:00Z"}
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": meta})
    w.now += timedelta(seconds=8)
    plan = w.step("statefulset", "n/db")
    assert names(w) == [] and plan.requeue_after == pytest.approx(8, abs=0.1)
    message = "Create Pod db-0 in StatefulSet db failed error: pvc data-db-0 is being deleted"
    assert w.events == [("FailedCreate", message)]


@pytest.mark.parametrize(("version", "kind", "name"), [("v1", "Pod", "db-0"), ("apps/v1", "StatefulSet", "db")])
def test_no_pod_takes_the_claim_of_a_former_owner(version: str, kind: str, name: str) -> None:
    """The garbage collector deletes it, whatever the policy says now."""
    w = world(1, **RETAIN)
    former = {"apiVersion": version, "kind": kind, "name": name, "uid": "former", "controller": True}
    w.put(PERSISTENT_VOLUME_CLAIMS, {"metadata": {"name": "data-db-0", "namespace": "n", "ownerReferences": [former]}})
    w.settle()
    assert names(w) == [] and owners(w) == [[kind]]


class Quota(World):
    """Has room for two claims, of which the first and the third ordinal were the fastest."""

    def write(self, write: Write) -> Object:
        if (write.verb, write.resource) == ("create", PERSISTENT_VOLUME_CLAIMS) and write.body["metadata"]["name"][
            -1
        ] not in "02":
            raise Refused("quota exceeded")
        return super().write(write)


def test_parallel_pods_start_although_a_quota_refuses_the_claims_of_others() -> None:
    w = Quota(statefulset.CONTROLLER)
    w.put(STATEFUL_SETS, body(5, podManagementPolicy="Parallel", **RETAIN))
    for _ in range(2):
        w.step("statefulset", "n/db")
    assert names(w) == ["db-0", "db-2"]


@pytest.mark.parametrize(
    ("deleted", "controller", "wanted"),
    [
        ("Retain", True, ["Database"]),
        ("Delete", True, ["Database"]),
        ("Delete", False, ["Database", "StatefulSet"]),
    ],
)
def test_a_new_claim_has_its_owners_from_the_start(deleted: str, controller: bool, wanted: list[str]) -> None:
    """Also if its pod can never be created."""
    template = CLAIM | {"metadata": {"name": "data", "ownerReferences": [OPERATOR | {"controller": controller}]}}
    w = world(1, **kept(deleted, "Retain") | {"volumeClaimTemplates": [template]})
    w.step("statefulset", "n/db")
    assert owners(w) == [wanted]


@pytest.mark.parametrize(("controller", "wanted"), [(True, ["Database"]), (False, ["Database", "StatefulSet"])])
def test_a_claim_gets_no_second_controller(controller: bool, wanted: list[str]) -> None:
    w = world(1, **kept("Delete", "Retain"))
    settle(w)
    (ours,) = w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["ownerReferences"]
    set_metadata(w, "data-db-0", ownerReferences=[OPERATOR | {"controller": controller}, ours | {"controller": False}])
    w.settle()
    assert owners(w) == [wanted]
    assert w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["ownerReferences"][-1]["controller"]
    assert ("ConflictingController" in dict(w.events)) == controller


def test_retain_frees_the_claims_of_pods_that_were_scaled_down() -> None:
    w = world(2, **kept("Delete", "Retain"))
    settle(w)
    change(w, 1, **kept("Delete", "Retain"))
    settle(w)
    change(w, 1, **RETAIN)
    w.settle()
    assert owners(w) == [[], []]


@pytest.mark.parametrize(("replicas", "scaled"), [(3, "Delete"), (1, "Retain")])
def test_an_undone_scale_down_frees_the_claims_behind_a_pod_that_is_not_ready(replicas: int, scaled: str) -> None:
    w = scaling_down()
    set_status(w, "db-0", phase="Running")
    change(w, replicas, **kept("Retain", scaled))
    w.settle()
    assert owners(w) == [[], [], []]


def test_a_failed_pod_is_deleted_only_after_its_claim_is_free() -> None:
    w = scaling_down()
    set_status(w, "db-1", phase="Failed")
    change(w, 2, **kept("Retain", "Delete"))
    groups = {write.name: write.group for write in w.plan("statefulset", "n/db").writes}
    assert groups["data-db-1"] < groups["db-1"]


def test_orphaned_claims_stay_orphaned_while_the_view_lacks_the_deletion() -> None:
    w = world(1, **kept("Delete", "Retain"))
    settle(w)
    w.stalled.add(STATEFUL_SETS)
    w.remove(STATEFUL_SETS, "n", "db")
    set_metadata(w, "data-db-0", ownerReferences=[])
    w.step("statefulset", "n/db")
    assert owners(w) == [[]]


def test_no_pod_takes_its_claim_along_while_the_view_lacks_a_newer_policy() -> None:
    w = scaling_down()
    w.stalled.add(STATEFUL_SETS)
    change(w, 1, **RETAIN)
    w.end(pod(w, "db-2"))
    w.settle()
    assert "deletionTimestamp" not in pod(w, "db-1")["metadata"]
