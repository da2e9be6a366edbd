"""Goal: each branch of a Deployment's reconcile decides as Kubernetes does. Method: ReplicaSets with a given size and
status, one reconcile, and a look at the result."""

from datetime import timedelta
from typing import Any

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import DEPLOYMENTS, PODS, REPLICA_SETS
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.workloads import deployment
from knarr.controllers.workloads._deployment.rollout import DESIRED, HISTORY, MAXIMUM, REVISION
from knarr.kits.objects import find_condition

from tests.unit.controllers.support import World

LABELS = {"app": "web"}
RECREATE = {"type": "Recreate"}
EARLIER = "2025-12-31T23:59:00Z"


def template(image: str, **container: Any) -> Object:
    return {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "image": image, **container}]}}


def rolling(surge: Any, unavailable: Any) -> Object:
    return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}


def progress(status: str, reason: str) -> Object:
    times = {"lastUpdateTime": EARLIER, "lastTransitionTime": EARLIER}
    return {"type": "Progressing", "status": status, "reason": reason, "message": "", **times}


class Scene(World):
    """A Deployment whose image is `new`. Each set is named after its image, and is younger than the one before."""

    def __init__(self, replicas: int, name: str = "web", **spec: Any) -> None:
        super().__init__(deployment.CONTROLLER)
        given = {"replicas": replicas, "selector": {"matchLabels": LABELS}, "template": template("new")}
        given |= {"progressDeadlineSeconds": 600} | spec
        self.put(DEPLOYMENTS, {"metadata": {"name": name, "namespace": "n"}, "spec": given})

    @property
    def web(self) -> Object:
        return self.of(DEPLOYMENTS)[0]

    def amend(self, status: Object | None = None, **metadata: Any) -> None:
        self.put(DEPLOYMENTS, self.web | {"metadata": self.web["metadata"] | metadata, "status": status or {}})

    def add(self, image: str, size: int, available: int = 0, notes: Object | None = None, **status: Any) -> Object:
        self.now += timedelta(seconds=1)
        owner = controller_reference(DEPLOYMENTS, "web", self.web["metadata"]["uid"])
        notes = {REVISION: str(len(self.of(REPLICA_SETS)) + 1)} | (notes or {})
        meta = {"name": image, "namespace": "n", "labels": LABELS, "annotations": notes, "ownerReferences": [owner]}
        status = {"replicas": size, "availableReplicas": available, "observedGeneration": 1} | status
        spec = {"replicas": size, "template": template(image)}
        return self.put(REPLICA_SETS, {"metadata": meta, "spec": spec, "status": status})

    def reconcile(self, fails: Any = None) -> list[int]:
        """The sizes of the sets afterwards, oldest first."""
        self.step("deployment", f"n/{self.web['metadata']['name']}", fails)
        return [item["spec"]["replicas"] for item in self.of(REPLICA_SETS)]

    def notes(self, name: str) -> Object:
        return dict(self.objects[REPLICA_SETS, "n", name]["metadata"]["annotations"])

    def condition(self, kind: str = "Progressing") -> Object:
        return find_condition(self.web["status"]["conditions"], kind) or {}


@pytest.mark.parametrize(
    ("was", "maximum", "replicas", "surge", "before", "after"),
    [
        (10, 10, 12, 0, [10], [12]),
        (5, 5, 10, 0, [3, 2], [6, 4]),
        (5, 5, 3, 0, [3, 2], [2, 1]),
        (9, 9, 4, 0, [1, 8], [0, 4]),
        (7, 7, 10, 0, [2, 3, 2], [3, 4, 3]),
        (13, 13, 8, 0, [3, 8, 2], [2, 5, 1]),
        (3, 3, 4, 0, [1, 1, 1], [1, 1, 2]),
        (3, 3, 2, 0, [1, 1, 1], [0, 1, 1]),
        (6, 6, 0, 2, [1, 2, 3], [0, 0, 0]),
        (10, 12, 20, 2, [6, 6], [11, 11]),
        (10, 13, 50, 6, [8, 5], [34, 22]),
        (10, 0, 20, 0, [6, 4], [12, 8]),  # without a usable maximum, status.replicas takes its place
        (10, 2**31, 20, 0, [6, 4], [12, 8]),
    ],
)
def test_a_new_size_is_shared_out_in_proportion(
    was: int, maximum: int, replicas: int, surge: int, before: list[int], after: list[int]
) -> None:
    s = Scene(replicas, strategy=rolling(surge, 1))
    s.amend({"replicas": was})
    for image, size in zip(["a", "b", "new"][-len(before) :], before, strict=True):
        s.add(image, size, notes={DESIRED: str(was), MAXIMUM: str(maximum)})
    assert s.reconcile() == after
    assert s.notes("new")[DESIRED] == str(replicas)


def test_shares_end_when_the_total_is_reached() -> None:
    s = Scene(8, strategy=rolling(0, 1))
    s.add("a", 4, notes={DESIRED: "4", MAXIMUM: "4"})
    s.add("new", 2, notes={DESIRED: "16", MAXIMUM: "16"})
    assert s.reconcile() == [6, 2]


def test_sets_grow_only_after_the_others_have_shrunk() -> None:
    s = Scene(8, strategy=rolling(0, 1))
    s.add("a", 4, notes={DESIRED: "20", MAXIMUM: "20"})
    s.add("new", 3, notes={DESIRED: "3", MAXIMUM: "3"})
    refusals = iter([True])
    assert s.reconcile(lambda: next(refusals, False)) == [4, 3]
    assert s.reconcile() == [2, 6]


@pytest.mark.parametrize(("available", "after"), [(2, [0, 2]), (0, [1, 2])])
def test_a_paused_rollout_drops_old_pods_only_if_all_new_ones_are_available(available: int, after: list[int]) -> None:
    s = Scene(2, paused=True, strategy=rolling(1, 1))
    s.add("a", 1, 1)
    s.add("new", 2, available, {DESIRED: "2"})
    assert s.reconcile() == after


def test_without_an_active_set_the_latest_grows_and_is_not_cleaned_up() -> None:
    s = Scene(6, paused=True, revisionHistoryLimit=0)
    s.add("a", 0)
    s.add("b", 0)
    writes = s.plan("deployment", "n/web").writes
    assert {(w.verb, w.name) for w in writes if w.resource is REPLICA_SETS} == {("delete", "a"), ("patch", "b")}
    assert s.reconcile() == [6]


@pytest.mark.parametrize("strategy", [rolling(1, 0), RECREATE])
def test_a_set_that_already_has_the_new_size_does_not_stop_the_rollout(strategy: Object) -> None:
    s = Scene(3, strategy=strategy)
    s.add("a", 3, 3, {DESIRED: "4"})
    assert s.reconcile() == [3]
    assert s.reconcile() == ([0] if strategy is RECREATE else [3, 1])


def test_a_set_that_keeps_its_size_keeps_its_recorded_maximum() -> None:
    s = Scene(4, strategy=rolling(3, 0))
    s.add("new", 4, 4, {DESIRED: "4", MAXIMUM: "5"})
    assert s.reconcile() == [4] and s.notes("new")[MAXIMUM] == "5"


@pytest.mark.parametrize(
    ("surge", "unavailable", "before", "after"),
    [
        (2, 0, [(10, 10), (0, 0)], [10, 2]),
        (2, 0, [(2, 2), (11, 0)], [2, 10]),
        (0, 0, [(10, 10), (0, 0)], [9, 0]),
        (0, 2, [(10, 10), (0, 0)], [8, 0]),
        (0, 2, [(10, 8), (0, 0)], [8, 0]),
        (0, 2, [(8, 8), (2, 0)], [8, 2]),
        (3, 2, [(8, 8), (5, 0), (0, 0)], [8, 0, 0]),  # broken pods go first, although their set is younger
        (3, 2, [(8, 7), (5, 0), (0, 0)], [7, 1, 0]),
        (0, 2, [(5, 5), (5, 5), (0, 0)], [3, 5, 0]),
        (0, "100%", [(10, 10), (0, 0)], [0, 0]),
        (0, 20, [(10, 10), (0, 0)], [0, 0]),
        (0, 2, [(8, 10), (2, 0)], [8, 2]),  # two old pods are about to be deleted
        (0, 2, [(8, 8), (2, 5)], [6, 2]),  # and here three new ones
    ],
)
def test_one_step_of_a_rolling_update(
    surge: int, unavailable: Any, before: list[tuple[int, int]], after: list[int]
) -> None:
    s = Scene(10, strategy=rolling(surge, unavailable))
    for image, (size, available) in zip(["a", "b", "new"][-len(before) :], before, strict=True):
        s.add(image, size, available)
    assert s.reconcile() == after


@pytest.mark.parametrize(("old", "new", "after"), [(0, 1, [8, 2]), (1, 0, [8, 2]), (1, 1, [6, 2])])
def test_a_status_for_an_earlier_spec_frees_no_pod(old: int, new: int, after: list[int]) -> None:
    s = Scene(10, strategy=rolling(0, 2))
    s.add("a", 8, 8, observedGeneration=old)
    s.add("new", 2, 2, observedGeneration=new)
    assert s.reconcile() == after


@pytest.mark.parametrize(
    ("status", "phase", "after"),
    [
        ({}, None, [0, 2]),
        ({}, "Failed", [0, 2]),
        ({}, "Succeeded", [0, 2]),
        ({}, "Pending", [0]),
        ({}, "Unknown", [0]),
        ({"replicas": 1}, None, [0]),  # a pod that the view has not seen
        ({"observedGeneration": 0}, None, [0]),  # pods may still be being created
    ],
)
def test_recreate_waits_while_an_old_pod_may_run(status: Object, phase: str | None, after: list[int]) -> None:
    s = Scene(2, strategy=RECREATE)
    owner = controller_reference(REPLICA_SETS, "a", s.add("a", 0, **status)["metadata"]["uid"])
    if phase:
        meta = {"name": "p", "namespace": "n", "ownerReferences": [owner]}
        s.put(PODS, {"metadata": meta, "status": {"phase": phase}})
    assert s.reconcile() == after


def test_an_undo_gets_its_revision_while_recreate_waits() -> None:
    s = Scene(2, strategy=RECREATE)
    s.add("new", 0)
    s.add("a", 0, replicas=1)
    assert s.reconcile() == [0, 0]
    assert s.notes("new") == {REVISION: "3", HISTORY: "1"}


def test_the_revision_history_drops_its_oldest_entries() -> None:
    s = Scene(0)
    s.add("new", 0, notes={REVISION: "5000", HISTORY: ",".join(map(str, range(1000, 1400)))})
    s.add("a", 0, notes={REVISION: "5001"})
    s.reconcile()
    assert s.notes("new")[HISTORY] == ",".join(map(str, [*range(1001, 1400), 5000]))


@pytest.mark.parametrize("name", ["w" * 253, "w" * 241 + ".w" * 6, "w" * 242 + ".w" * 5])
def test_a_long_name_is_cut_to_fit_the_hash(name: str) -> None:
    s = Scene(1, name)
    s.reconcile()
    meta = s.of(REPLICA_SETS)[0]["metadata"]
    digest = meta["labels"]["pod-template-hash"]
    assert meta["name"] == f"{name[: 252 - len(digest)].rstrip('.')}-{digest}"


@pytest.mark.parametrize(("memory", "sets"), [("1073741824", 1), ("1G", 2)])
def test_another_spelling_of_a_quantity_is_no_new_template(memory: str, sets: int) -> None:
    s = Scene(0, template=template("new", resources={"limits": {"memory": memory}}))
    made = s.add("new", 0)
    spec = made["spec"] | {"template": template("new", resources={"limits": {"memory": "1Gi"}})}
    s.put(REPLICA_SETS, made | {"spec": spec})
    assert len(s.reconcile()) == sets


def test_of_two_sets_with_equal_quantities_the_one_with_the_same_spelling_stays_current() -> None:
    """Earlier releases made a set for each spelling."""
    s = Scene(1, template=template("new", resources={"limits": {"memory": "1024"}}))
    for name, size, memory in (("a", 0, "1Ki"), ("b", 1, "1024")):
        made = s.add(name, size, size)
        spec = made["spec"] | {"template": template("new", resources={"limits": {"memory": memory}})}
        s.put(REPLICA_SETS, made | {"spec": spec})
    assert s.reconcile() == [0, 1]


@pytest.mark.parametrize("deadline", [600, None])
def test_a_refused_set_is_reported(deadline: int | None) -> None:
    s = Scene(1, progressDeadlineSeconds=deadline)
    (create,) = (write for write in s.plan("deployment", "n/web").writes if write.verb == "create")
    words = f'Failed to create new replica set "{create.body["metadata"]["name"]}": '
    event = create.on_failure
    assert event and (event.type, event.reason, event.message) == (
        "Warning",
        "ReplicaSetCreateError",
        words + "{error}",
    )
    s.reconcile(lambda: True)
    reported = [(c["reason"], c["message"]) for c in s.web.get("status", {}).get("conditions", ())]
    assert reported == ([("ReplicaSetCreateError", words + "quota exceeded")] if deadline else [])


def test_a_rollout_of_no_pods_names_its_set() -> None:
    s = Scene(0)
    s.settle()
    name = s.of(REPLICA_SETS)[0]["metadata"]["name"]
    assert s.condition()["message"] == f'ReplicaSet "{name}" has successfully progressed.'


@pytest.mark.parametrize(
    ("noted", "before", "after"),
    [
        ("1", progress("True", "NewReplicaSetAvailable"), "NewReplicaSetCreated"),
        ("1", progress("False", "ProgressDeadlineExceeded"), "NewReplicaSetCreated"),
        ("", progress("False", "ReplicaSetCreateError"), "NewReplicaSetCreated"),
        ("", progress("True", "NewReplicaSetAvailable"), "NewReplicaSetAvailable"),  # after `kubectl replace`
        ("2", progress("True", "NewReplicaSetAvailable"), "NewReplicaSetAvailable"),  # pods failed after the rollout
        ("2", None, "FoundNewReplicaSet"),
    ],
)
def test_the_deadline_starts_even_if_the_status_of_the_creation_was_not_written(
    noted: str, before: Object | None, after: str
) -> None:
    s = Scene(2)
    s.amend({"conditions": [before] if before else []}, annotations={REVISION: noted} if noted else {})
    s.add("a", 0)
    s.add("new", 2, replicas=0)
    s.reconcile()
    assert s.condition()["reason"] == after and s.web["metadata"]["annotations"] == {REVISION: "2"}


@pytest.mark.parametrize(("status", "reason"), [("True", "ReplicaSetUpdated"), ("False", "ProgressDeadlineExceeded")])
def test_progress_restarts_the_deadline(status: str, reason: str) -> None:
    s = Scene(2)
    s.amend({"conditions": [progress(status, reason)]})
    s.add("new", 2, 1)
    s.reconcile()
    found = s.condition()
    assert found["reason"] == "ReplicaSetUpdated" and found["lastUpdateTime"] > EARLIER
    assert (found["lastTransitionTime"] == EARLIER) == (status == "True")


@pytest.mark.parametrize(
    ("spec", "before", "after"),
    [
        ({"paused": True}, progress("False", "ProgressDeadlineExceeded"), "ProgressDeadlineExceeded"),
        ({"progressDeadlineSeconds": 5}, progress("Unknown", "DeploymentPaused"), "DeploymentResumed"),
        ({"progressDeadlineSeconds": 2**31 - 1}, progress("True", "ReplicaSetUpdated"), None),
    ],
)
def test_pauses_and_the_deadline(spec: Object, before: Object, after: str | None) -> None:
    s = Scene(2, **spec)
    s.amend({"conditions": [before]})
    s.add("new", 2, replicas=0)
    s.reconcile()
    assert s.condition().get("reason") == after


def test_the_failure_of_the_new_set_is_shown_first_and_with_its_time() -> None:
    s = Scene(2)
    for image in ("a", "new", "z"):
        failure = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": image}
        s.add(image, 1, conditions=[failure | {"lastTransitionTime": EARLIER}])
    s.reconcile()
    found = s.condition("ReplicaFailure")
    assert (found["message"], found["lastTransitionTime"], found["lastUpdateTime"]) == ("new", EARLIER, EARLIER)


def test_cleanup_goes_by_revision_and_spares_sets_that_may_have_pods() -> None:
    s = Scene(0, paused=True, revisionHistoryLimit=1)
    s.add("kept", 0, notes={REVISION: "9"})
    s.add("empty", 0)
    s.add("has-pods", 0, replicas=1)
    s.add("unobserved", 0, observedGeneration=0)
    assert [write.name for write in s.plan("deployment", "n/web").writes if write.verb == "delete"] == ["empty"]


def test_a_deleted_deployment_only_writes_its_status() -> None:
    s = Scene(3)
    s.amend(deletionTimestamp=EARLIER)
    s.add("a", 1, 1)
    assert s.reconcile() == [1] and s.web["status"]["availableReplicas"] == 1


def test_a_set_is_adopted_as_soon_as_its_owner_lets_it_go() -> None:
    s = Scene(0)
    made = s.add("a", 0)
    other = controller_reference(DEPLOYMENTS, "other", "other-uid")
    for owners in ([other], []):
        s.put(REPLICA_SETS, made | {"metadata": made["metadata"] | {"ownerReferences": owners}})
        s.settle()
    assert [owner["name"] for owner in s.objects[REPLICA_SETS, "n", "a"]["metadata"]["ownerReferences"]] == ["web"]


def test_a_set_that_no_longer_matches_is_released() -> None:
    s = Scene(1)
    made = s.add("new", 1, 1)
    s.put(REPLICA_SETS, made | {"metadata": made["metadata"] | {"labels": {}}})
    assert s.reconcile() == [1, 1] and s.of(REPLICA_SETS)[0]["metadata"]["ownerReferences"] == []
