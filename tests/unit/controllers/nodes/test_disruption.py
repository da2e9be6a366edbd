"""PodDisruptionBudget: how many evictions it allows for given pods, and a check that the controller settles and
stops writing."""

import random
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.errors import ApiError
from knarr.client.protocol import Object, Resource
from knarr.client.resources import DEPLOYMENTS, POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS, STATEFUL_SETS
from knarr.controllers.nodes import disruption
from knarr.controllers.runtime.declare import Question
from knarr.controllers.runtime.objects import controller_reference
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import World

LABELS = {"app": "web"}
HERDS = Resource("example.com", "v1", "herds", "Herd")
DISCOVERY: dict[str, Object] = {
    "/apis/apps/v1": {"resources": [{"name": "daemonsets", "kind": "DaemonSet"}]},
    "/apis/example.com": {"versions": [{"version": "v1"}]},
    "/apis/example.com/v1": {
        "resources": [{"name": "herds", "kind": "Herd"}, {"name": "herds/scale", "kind": "Scale"}]
    },
}


class ScaleWorld(World):
    """Also serves discovery and scales. failure: the response to any request for a scale."""

    def __init__(self) -> None:
        super().__init__(disruption.CONTROLLER)
        self.failure: ApiError | None = None

    def respond(self, question: Question) -> Object | ApiError:
        if question.path.endswith("/scale"):
            return self.failure or super().respond(Question(question.path.removesuffix("/scale")))
        return DISCOVERY.get(question.path) or super().respond(question)


def put_budget(w: World, **spec: Any) -> None:
    w.put(
        POD_DISRUPTION_BUDGETS,
        {"metadata": {"name": "b", "namespace": "n"}, "spec": {"selector": {"matchLabels": LABELS}} | spec},
    )


def put_owner(w: World, resource: Resource, replicas: int, owner: Object | None = None) -> Object:
    meta: Object = {"name": resource.plural, "namespace": "n", "ownerReferences": [owner] if owner else []}
    made = w.put(resource, {"metadata": meta, "spec": {"replicas": replicas}})
    return controller_reference(resource, resource.plural, made["metadata"]["uid"])


def put_pod(w: World, name: str, owner: Object | None = None, ready: bool = True, **meta: Any) -> None:
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    owners = [owner] if owner else []
    given = {"name": name, "namespace": "n", "labels": LABELS, "ownerReferences": owners} | meta
    w.put(PODS, {"metadata": given, "status": status})


def status(w: World) -> Object:
    found: Object = w.of(POD_DISRUPTION_BUDGETS)[0]["status"]
    return found


def counts(w: World) -> tuple[int, int, int, int]:
    """(expected, desired healthy, healthy, allowed)."""
    fields = ("expectedPods", "desiredHealthy", "currentHealthy", "disruptionsAllowed")
    expected, desired, healthy, allowed = (status(w)[field] for field in fields)
    return expected, desired, healthy, allowed


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"minAvailable": 2}, (3, 2, 2, 0)),
        ({"minAvailable": 1}, (3, 1, 2, 1)),
        ({"minAvailable": "30%"}, (4, 2, 2, 0)),
        ({"minAvailable": "25%"}, (4, 1, 2, 1)),
        ({"maxUnavailable": 3}, (4, 1, 2, 1)),
        ({"maxUnavailable": 9}, (4, 0, 2, 2)),
        ({"maxUnavailable": "50%"}, (4, 2, 2, 0)),
        ({}, (0, 0, 2, 0)),
    ],
)
def test_what_is_allowed(spec: Object, expected: tuple[int, int, int, int]) -> None:
    """A Deployment requests four replicas. Three exist, and two of them are ready."""
    w = World(disruption.CONTROLLER)
    deployment = put_owner(w, DEPLOYMENTS, 4)
    owner = put_owner(w, REPLICA_SETS, 9, deployment)
    for name, ready in (("a", True), ("b", True), ("c", False)):
        put_pod(w, name, owner, ready)
    put_budget(w, **spec)
    w.settle()
    assert counts(w) == expected
    (condition,) = status(w)["conditions"]
    reason = "SufficientPods" if expected[3] else "InsufficientPods"
    assert (condition["status"], condition["reason"]) == (str(expected[3] > 0), reason)


def test_pods_of_several_controllers_are_added_up() -> None:
    w = World(disruption.CONTROLLER)
    put_pod(w, "a", put_owner(w, REPLICA_SETS, 2))
    put_pod(w, "b", put_owner(w, STATEFUL_SETS, 3))
    put_pod(w, "c")
    put_budget(w, maxUnavailable=4)
    w.settle()
    assert counts(w) == (5, 1, 3, 2)
    assert [reason for reason, _ in w.events] == ["UnmanagedPods"]


@pytest.mark.parametrize(
    ("api_version", "kind", "message"),
    [
        ("apps/v1", "DaemonSet", "daemonsets.apps does not implement the scale subresource"),
        ("apps/v1", "ReplicaSet", 'found no controllers for pod "a"'),
        ("example.com/v1", "Herd", 'found no controllers for pod "a"'),
        ("example.com/v1", "Flock", 'no matches for kind "Flock" in version "example.com/v1"'),
    ],
)
def test_nothing_is_allowed_where_the_number_is_unknown(api_version: str, kind: str, message: str) -> None:
    """A ReplicaSet and a Herd have the owner's name, but another uid."""
    w = ScaleWorld()
    for resource in (REPLICA_SETS, HERDS):
        w.put(resource, {"metadata": {"name": "x", "namespace": "n"}, "spec": {"replicas": 1}})
    put_pod(w, "a", {"apiVersion": api_version, "kind": kind, "name": "x", "uid": "x", "controller": True})
    put_budget(w, maxUnavailable=1)
    w.settle()
    (condition,) = status(w)["conditions"]
    assert status(w)["disruptionsAllowed"] == 0
    assert (condition["reason"], condition["message"]) == ("SyncFailed", message)


@pytest.mark.parametrize("version", ["v1", "v1alpha1"])
@pytest.mark.parametrize("spec", [{"maxUnavailable": 2}, {"minAvailable": "30%"}])
def test_a_custom_controller_counts_with_its_scale(spec: Object, version: str) -> None:
    """Only v1 is still served."""
    w = ScaleWorld()
    owner = put_owner(w, HERDS, 3) | {"apiVersion": f"example.com/{version}"}
    for name in "ab":
        put_pod(w, name, owner)
    put_budget(w, **spec)
    w.settle()
    assert counts(w) == (3, 1, 2, 1)
    put_owner(w, HERDS, 4)
    assert w.step("disruption", "n/b").requeue_after == 15
    assert counts(w) == (4, 2, 2, 0)


def test_a_scale_that_cannot_be_read_stops_evictions_until_it_can() -> None:
    w = ScaleWorld()
    put_pod(w, "a", put_owner(w, HERDS, 1))
    put_budget(w, maxUnavailable=1)
    w.settle()
    w.failure = ApiError(503, "ServiceUnavailable", "try later")
    assert w.step("disruption", "n/b").requeue_after == 15
    assert counts(w) == (1, 0, 1, 0) and status(w)["conditions"][0]["message"] == "try later"
    w.failure = None
    w.step("disruption", "n/b")
    assert counts(w) == (1, 0, 1, 1)


@pytest.mark.parametrize(
    ("change", "stalled", "expected"),
    [
        ({"apiVersion": "extensions/v1beta1"}, set(), 4),
        ({}, {DEPLOYMENTS}, 4),
        ({"uid": "deleted"}, set(), 2),
        ({"apiVersion": "example.com/v1"}, set(), 2),
        ({}, {REPLICA_SETS}, 2),
    ],
)
def test_a_replicaset_counts_itself_unless_its_deployment_is_found(
    change: Object, stalled: set[Resource], expected: int
) -> None:
    w = ScaleWorld()
    w.stalled = stalled
    put_pod(w, "a", put_owner(w, REPLICA_SETS, 2, put_owner(w, DEPLOYMENTS, 4) | change))
    put_budget(w, maxUnavailable=1)
    w.settle()
    assert status(w)["expectedPods"] == expected


@pytest.mark.parametrize(("selector", "expected"), [(None, (0, 1, 0, 0)), ({}, (2, 1, 2, 1))])
def test_an_empty_selector_selects_all_pods_and_a_missing_one_none(
    selector: Object | None, expected: tuple[int, int, int, int]
) -> None:
    w = World(disruption.CONTROLLER)
    for name in "ab":
        put_pod(w, name)
    put_budget(w, minAvailable=1, selector=selector)
    w.settle()
    assert counts(w) == expected


def test_an_eviction_counts_until_the_pod_is_gone_or_it_is_late() -> None:
    w = World(disruption.CONTROLLER)
    for name in "abc":
        put_pod(w, name)
    put_budget(w, minAvailable=1)
    w.settle()
    assert status(w)["disruptionsAllowed"] == 2
    w.now += timedelta(seconds=5)
    promised = {"a": format_time(w.now), "gone": format_time(w.now)}
    w.put(
        POD_DISRUPTION_BUDGETS,
        w.of(POD_DISRUPTION_BUDGETS)[0] | {"status": status(w) | {"disruptionsAllowed": 1, "disruptedPods": promised}},
    )
    w.settle()
    assert counts(w) == (3, 1, 2, 1) and status(w)["disruptedPods"].keys() == {"a"}
    plan = w.plan("disruption", "n/b")
    assert plan.writes == [] and plan.requeue_after is not None and 110 < plan.requeue_after < 121
    w.now += timedelta(seconds=122)
    w.step("disruption", "n/b")
    assert counts(w) == (3, 1, 3, 2) and w.events[-1][0] == "NotDeleted"


def test_the_next_pod_of_a_name_is_not_the_one_that_was_evicted() -> None:
    """A StatefulSet creates it immediately."""
    w = World(disruption.CONTROLLER)
    put_pod(w, "db-0")
    put_budget(w, minAvailable=0)
    w.settle()
    w.put(
        POD_DISRUPTION_BUDGETS,
        w.of(POD_DISRUPTION_BUDGETS)[0] | {"status": status(w) | {"disruptedPods": {"db-0": format_time(w.now)}}},
    )
    w.remove(PODS, "n", "db-0")
    w.now += timedelta(seconds=1)
    put_pod(w, "db-0")
    w.settle()
    assert counts(w) == (1, 0, 1, 1) and status(w)["disruptedPods"] == {}


def test_a_pod_of_the_second_of_its_eviction_is_not_healthy_until_it_has_stayed() -> None:
    w = World(disruption.CONTROLLER)
    put_pod(w, "db-0")
    put_budget(w, minAvailable=0)
    w.settle()
    w.put(
        POD_DISRUPTION_BUDGETS,
        w.of(POD_DISRUPTION_BUDGETS)[0] | {"status": status(w) | {"disruptedPods": {"db-0": format_time(w.now)}}},
    )
    w.settle()
    assert counts(w) == (1, 0, 0, 0) and w.plan("disruption", "n/b").requeue_after < 11
    w.now += timedelta(seconds=11)
    w.step("disruption", "n/b")
    assert counts(w) == (1, 0, 1, 1) and "NotDeleted" not in [event[0] for event in w.events]


def test_an_evicted_pod_that_reaches_the_view_late_is_not_healthy() -> None:
    w = World(disruption.CONTROLLER)
    put_pod(w, "a")
    put_budget(w, minAvailable=1)
    w.settle()
    created = format_time(w.now)
    w.now += timedelta(seconds=5)
    w.put(
        POD_DISRUPTION_BUDGETS,
        w.of(POD_DISRUPTION_BUDGETS)[0] | {"status": status(w) | {"disruptedPods": {"late": format_time(w.now)}}},
    )
    w.settle()
    assert status(w)["disruptedPods"] == {}
    put_pod(w, "late", creationTimestamp=created)
    w.settle()
    assert counts(w) == (2, 1, 1, 0) and status(w)["disruptedPods"].keys() == {"late"}


@pytest.mark.parametrize(("app", "warned"), [("web", True), ("db", False)])
def test_a_pod_with_two_budgets_gets_a_warning(app: str, warned: bool) -> None:
    w = World(disruption.CONTROLLER)
    put_budget(w, minAvailable=1)
    spec = {"selector": {"matchLabels": {"app": app}}, "minAvailable": 1}
    w.put(POD_DISRUPTION_BUDGETS, {"metadata": {"name": "other", "namespace": "n"}, "spec": spec})
    w.settle()
    put_pod(w, "a")
    w.settle()
    message = 'Pod "n"/"a" matches multiple PodDisruptionBudgets.  Chose "b" arbitrarily.'
    assert (("MultiplePodDisruptionBudgets", message) in w.events) == warned


def test_conditions_of_others_are_kept() -> None:
    w = World(disruption.CONTROLLER)
    put_budget(w, minAvailable=1)
    theirs = {"type": "Approved", "status": "True"}
    w.put(POD_DISRUPTION_BUDGETS, w.of(POD_DISRUPTION_BUDGETS)[0] | {"status": {"conditions": [theirs]}})
    w.settle()
    assert [one["type"] for one in status(w)["conditions"]] == ["Approved", "DisruptionAllowed"]


def test_an_eviction_at_the_same_time_is_not_forgotten() -> None:
    """The write contains the revision that the decision was based on."""
    w = World(disruption.CONTROLLER)
    put_pod(w, "a")
    put_budget(w, minAvailable=0)
    plan = w.plan("disruption", "n/b")
    assert [write.revision for write in plan.writes] == [
        int(w.of(POD_DISRUPTION_BUDGETS)[0]["metadata"]["resourceVersion"])
    ]


@settings(max_examples=40, deadline=None)
@given(
    pods=st.lists(st.tuples(st.integers(0, 5), st.booleans(), st.booleans()), max_size=12),
    spec=st.sampled_from([{"minAvailable": 2}, {"maxUnavailable": "34%"}, {"minAvailable": "67%"}]),
    seed=st.integers(0, 2**32),
)
def test_it_settles_whatever_fails_and_then_writes_nothing(
    pods: list[tuple[int, bool, bool]], spec: Object, seed: int
) -> None:
    """pods: which one appears or disappears, and whether it is ready."""
    rng = random.Random(seed)
    w = World(disruption.CONTROLLER)
    owner = put_owner(w, REPLICA_SETS, 4)
    put_budget(w, **spec)
    for number, there, ready in pods:
        name = f"p{number}"
        if there:
            put_pod(w, name, owner, ready)
        elif (PODS, "n", name) in w.objects:
            w.remove(PODS, "n", name)
        for controller, key in w.told():
            w.step(controller, key, lambda: rng.random() < 0.3)
            w.look_again(controller, key)
    w.settle()
    assert w.plan("disruption", "n/b").writes == []
    expected, desired, healthy, allowed = counts(w)
    assert healthy == sum(one["status"]["conditions"][0]["status"] == "True" for one in w.of(PODS))
    assert allowed == (max(0, healthy - desired) if expected else 0)


def test_a_budget_is_counted_again_when_a_pod_gets_its_node() -> None:
    w = ScaleWorld()
    put_budget(w, maxUnavailable=1)
    put_pod(w, "p", put_owner(w, STATEFUL_SETS, 3), ready=False)
    w.settle()
    put_owner(w, STATEFUL_SETS, 4)
    w.put(PODS, w.of(PODS)[0] | {"spec": {"nodeName": "n1"}})
    w.settle()
    assert status(w)["expectedPods"] == 4
