"""DaemonSet: tests of single decisions, and a check that the controller settles and then stops writing.

Nodes are added, removed and tainted, and template, limits, readiness and failed writes vary. Once nothing fails any
more, each matching node must have exactly one pod with the newest template, and others none. The next reconcile must
not write anything.
"""

import copy
import random
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.protocol import Object
from knarr.client.resources import CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PODS
from knarr.controllers.runtime.plan import Write
from knarr.controllers.workloads import daemonset
from knarr.controllers.workloads._daemonset.nodes import GENERATION, REVISION, DaemonSet, Node, NodeFilter
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import Refused, World, make_ready, settle

LABELS = {"app": "logs"}


def body(image: str = "a", unavailable: Any = 1, surge: Any = 0, **pod: Any) -> Object:
    spec = {"containers": [{"name": "c", "image": image}]} | pod
    rolling = {"maxUnavailable": unavailable, "maxSurge": surge}
    given = {
        "selector": {"matchLabels": LABELS},
        "template": {"metadata": {"labels": LABELS}, "spec": spec},
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": rolling},
        "revisionHistoryLimit": 10,
    }
    notes = {"deprecated.daemonset.template.generation": "1"}
    return {"metadata": {"name": "logs", "namespace": "n", "annotations": notes}, "spec": given}


def node(name: str, *taints: tuple[str, str], **labels: str) -> Object:
    given = [{"key": key, "effect": effect} for key, effect in taints]
    return {"metadata": {"name": name, "labels": labels}, "spec": {"taints": given}}


def world(count: int, *args: Any, **spec: Any) -> World:
    w = World(daemonset.CONTROLLER)
    for number in range(count):
        w.put(NODES, node(f"n{number}"))
    w.put(DAEMON_SETS, body(*args, **spec))
    return w


def change(w: World, *args: Any, **spec: Any) -> None:
    set_spec(w, **body(*args, **spec)["spec"])


def set_spec(w: World, **spec: Any) -> None:
    """Like the server, this counts the template's generations."""
    found = w.of(DAEMON_SETS)[0]
    spec = found["spec"] | spec
    generation = int(found["metadata"]["annotations"][GENERATION]) + (spec["template"] != found["spec"]["template"])
    meta = found["metadata"] | {"annotations": {GENERATION: str(generation)}}
    w.put(DAEMON_SETS, found | {"metadata": meta, "spec": spec})


def uids(w: World) -> set[str]:
    return {pod["metadata"]["uid"] for pod in w.of(PODS)}


def status(w: World) -> Object:
    found: Object = w.of(DAEMON_SETS)[0]["status"]
    return found


def collect_garbage(w: World) -> None:
    """The pod garbage collector: pods disappear with their node."""
    for pod in w.of(PODS):
        if (NODES, "", pod["spec"].get("nodeName", "")) not in w.objects:
            w.remove(PODS, "n", pod["metadata"]["name"])


def placed(w: World) -> dict[str, list[str]]:
    """Images by node."""
    found: dict[str, list[str]] = {}
    for pod in w.of(PODS):
        found.setdefault(pod["spec"]["nodeName"], []).append(pod["spec"]["containers"][0]["image"])
    return found


def test_each_node_gets_a_pod_that_asks_for_it() -> None:
    w = world(3)
    w.settle()
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    terms = [pod["spec"]["affinity"]["nodeAffinity"][required]["nodeSelectorTerms"] for pod in w.of(PODS)]
    assert sorted(term[0]["matchFields"][0]["values"][0] for term in terms) == ["n0", "n1", "n2"]
    (revision,) = w.of(CONTROLLER_REVISIONS)
    digest = revision["metadata"]["labels"]["controller-revision-hash"]
    assert revision["metadata"]["name"] == f"logs-{digest}"
    assert w.of(PODS)[0]["metadata"]["labels"] == LABELS | {
        "controller-revision-hash": digest,
        "pod-template-generation": "1",
    }
    settle(w)
    assert status(w) == {
        "observedGeneration": 1,
        "desiredNumberScheduled": 3,
        "currentNumberScheduled": 3,
        "numberMisscheduled": 0,
        "numberReady": 3,
        "updatedNumberScheduled": 3,
        "numberAvailable": 3,
        "numberUnavailable": 0,
    }


@pytest.mark.parametrize(
    ("found", "pod", "wanted"),
    [
        (node("n"), {}, (True, True)),
        (node("n"), {"nodeSelector": {"disk": "ssd"}}, (False, False)),
        (node("n", disk="ssd"), {"nodeSelector": {"disk": "ssd"}}, (True, True)),
        (node("n"), {"nodeName": "other"}, (False, False)),
        (node("n", ("dedicated", "NoSchedule")), {}, (False, True)),
        (node("n", ("dedicated", "NoExecute")), {}, (False, False)),
        (node("n", ("dedicated", "NoExecute")), {"tolerations": [{"operator": "Exists"}]}, (True, True)),
        (node("n", ("node.kubernetes.io/unschedulable", "NoSchedule")), {}, (True, True)),
        (node("n", ("node.kubernetes.io/not-ready", "NoExecute")), {}, (True, True)),
        (node("n", ("node.kubernetes.io/network-unavailable", "NoSchedule")), {}, (False, True)),
        (node("n", ("node.kubernetes.io/network-unavailable", "NoSchedule")), {"hostNetwork": True}, (True, True)),
    ],
)
def test_which_nodes_fit(found: Object, pod: Object, wanted: tuple[bool, bool]) -> None:
    """(whether a pod is created there, whether an existing one stays)."""
    row = DaemonSet("n", "logs", "u", 1, None, 1, None, None, body(**pod)["spec"], None, None)
    meta = found["metadata"]
    assert NodeFilter(row).should_run(Node("", meta["name"], "u", 1, meta["labels"], found["spec"]["taints"])) == wanted


def test_a_node_that_fits_no_more_loses_its_pod() -> None:
    w = world(2)
    settle(w)
    w.put(NODES, w.of(NODES)[0] | node("n0", ("broken", "NoSchedule")))
    settle(w)
    assert placed(w).keys() == {"n0", "n1"} and status(w)["numberMisscheduled"] == 1, "it stays, but is not wanted"
    w.put(NODES, w.of(NODES)[0] | node("n0", ("broken", "NoExecute")))
    settle(w)
    assert placed(w).keys() == {"n1"} and status(w)["desiredNumberScheduled"] == 1


def test_no_more_pods_are_missing_than_allowed() -> None:
    w = world(4, unavailable=2)
    settle(w)
    change(w, "b", unavailable=2)
    w.settle()
    leaving = [pod for pod in w.of(PODS) if "deletionTimestamp" in pod["metadata"]]
    assert len(leaving) == 2
    settle(w)
    assert placed(w) == {f"n{number}": ["b"] for number in range(4)}


def test_with_surge_the_new_pod_comes_first() -> None:
    w = world(4, unavailable=0, surge="25%")
    settle(w)
    change(w, "b", unavailable=0, surge="25%")
    w.settle()
    assert len(w.of(PODS)) == 5 and not any("deletionTimestamp" in pod["metadata"] for pod in w.of(PODS))
    settle(w)
    assert placed(w) == {f"n{number}": ["b"] for number in range(4)}


def test_on_delete_replaces_what_somebody_deletes() -> None:
    w = world(2)
    settle(w)
    set_spec(w, template=body("b")["spec"]["template"], updateStrategy={"type": "OnDelete"})
    settle(w)
    assert placed(w) == {"n0": ["a"], "n1": ["a"]}
    first = w.of(PODS)[0]
    w.remove(PODS, "n", first["metadata"]["name"])
    settle(w)
    assert placed(w)[first["spec"]["nodeName"]] == ["b"]


def test_a_node_that_refuses_pods_gets_them_ever_more_rarely() -> None:
    w = world(1)
    settle(w)

    def fail() -> None:
        w.put(PODS, w.of(PODS)[0] | {"status": {"phase": "Failed"}})

    fail()
    w.step("daemonset", "n/logs")
    assert w.events[-2][0] == "FailedDaemonPod" and "deletionTimestamp" in w.of(PODS)[0]["metadata"], "at once"
    for pause in (1, 2, 4):
        settle(w)
        fail()
        plan = w.plan("daemonset", "n/logs")
        assert plan.requeue_after is not None and pause - 1 < plan.requeue_after <= pause
        w.now += timedelta(seconds=pause)
        w.step("daemonset", "n/logs")
        assert "deletionTimestamp" in w.of(PODS)[0]["metadata"]


def test_pods_of_a_node_that_is_gone_are_not_waited_for() -> None:
    """An unbound pod is deleted. A pod that ran there is left to the pod garbage collector."""
    w = world(2)
    w.settle()
    w.remove(NODES, "", "n0")
    w.settle()
    assert len(w.of(PODS)) == 1 and status(w)["desiredNumberScheduled"] == 1


def test_an_unbound_pod_of_a_lost_node_is_deleted_only_once() -> None:
    w = world(1)
    w.settle()
    (pod,) = w.of(PODS)
    w.put(PODS, pod | {"metadata": pod["metadata"] | {"finalizers": ["example.com/hold"]}})
    w.remove(NODES, "", "n0")
    w.step("daemonset", "n/logs")
    assert "deletionTimestamp" in w.of(PODS)[0]["metadata"]
    assert w.plan("daemonset", "n/logs").writes == []


def test_a_surge_wakes_up_when_the_new_pod_becomes_available() -> None:
    w = world(1, "a", 0, 1)
    set_spec(w, minReadySeconds=60)
    settle(w)
    w.now += timedelta(seconds=100)
    change(w, "b", 0, 1)
    w.settle()
    make_ready(w)
    new = w.of(PODS)[1]
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": format_time(w.now)}
    w.put(PODS, new | {"status": {"phase": "Running", "conditions": [ready]}})
    w.settle()
    assert placed(w) == {"n0": ["a", "b"]}
    wait = w.plan("daemonset", "n/logs").requeue_after
    assert wait is not None and 59 < wait < 61
    w.now += timedelta(seconds=wait)
    w.step("daemonset", "n/logs")
    settle(w)
    assert placed(w) == {"n0": ["b"]}


def test_a_new_hash_of_the_same_generation_restarts_no_pod() -> None:
    """As when an upgrade gives the template a new default."""
    w = world(2)
    settle(w)
    before = uids(w)
    w.put(DAEMON_SETS, w.of(DAEMON_SETS)[0] | {"spec": body(dnsPolicy="ClusterFirst")["spec"]})
    settle(w)
    assert len(w.of(CONTROLLER_REVISIONS)) == 2
    assert uids(w) == before and status(w)["updatedNumberScheduled"] == 2


def test_adopted_pods_are_updated_although_their_generation_is_equal() -> None:
    w = world(2)
    settle(w)
    w.remove(DAEMON_SETS, "n", "logs")
    for resource in (PODS, CONTROLLER_REVISIONS):
        for item in w.of(resource):
            w.put(resource, item | {"metadata": item["metadata"] | {"ownerReferences": []}})
    w.now += timedelta(seconds=1)
    w.put(DAEMON_SETS, body("b"))
    settle(w)
    assert placed(w) == {"n0": ["b"], "n1": ["b"]}


def test_duplicate_revisions_are_merged_without_a_restart() -> None:
    w = world(2)
    settle(w)
    before, (first,) = uids(w), w.of(CONTROLLER_REVISIONS)
    for pod in w.of(PODS):
        labels = pod["metadata"]["labels"] | {"pod-template-generation": "0"}
        w.put(PODS, pod | {"metadata": pod["metadata"] | {"labels": labels}})
    meta = {"name": "logs-twin", "namespace": "n", "labels": LABELS | {REVISION: "twin"}}
    w.put(CONTROLLER_REVISIONS, first | {"metadata": meta, "revision": 2})
    settle(w)
    assert [row["metadata"]["name"] for row in w.of(CONTROLLER_REVISIONS)] == ["logs-twin"]
    assert uids(w) == before and {pod["metadata"]["labels"][REVISION] for pod in w.of(PODS)} == {"twin"}


def test_a_revision_in_use_is_kept_and_counts_towards_the_limit() -> None:
    w = world(1)
    for image in "abcd":
        template = body(image)["spec"]["template"]
        set_spec(w, template=template, updateStrategy={"type": "OnDelete"}, revisionHistoryLimit=2)
        settle(w)
    assert [row["revision"] for row in w.of(CONTROLLER_REVISIONS)] == [1, 3, 4]


def test_old_pods_that_are_not_ready_go_first_and_spare_the_healthy_ones() -> None:
    w = world(4, unavailable=2)
    settle(w)
    for pod in w.of(PODS)[1:]:
        w.put(PODS, pod | {"status": {"phase": "Running"}})
    change(w, "b", unavailable=2)
    w.settle()
    assert ["deletionTimestamp" in pod["metadata"] for pod in w.of(PODS)] == [False, True, True, True]


def test_with_surge_a_tainted_node_keeps_its_old_pod_until_the_others_are_available() -> None:
    w = world(1, "a", 0, 1)
    settle(w)
    w.put(NODES, node("n0", ("broken", "NoSchedule")))
    w.put(NODES, node("n1"))
    change(w, "b", 0, 1)
    w.settle()
    assert len(w.of(PODS)) == 2 and not any("deletionTimestamp" in pod["metadata"] for pod in w.of(PODS))
    settle(w)
    assert placed(w) == {"n1": ["b"]}


def test_a_succeeded_pod_is_replaced() -> None:
    w = world(1)
    settle(w)
    before = uids(w)
    w.put(PODS, w.of(PODS)[0] | {"status": {"phase": "Succeeded"}})
    settle(w)
    assert len(uids(w) - before) == 1 and "SucceededDaemonPod" in dict(w.events)


@settings(max_examples=60, deadline=None)
@given(
    steps=st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 5), st.integers(0, 5)), min_size=1, max_size=4),
    bounds=st.sampled_from([(1, 0), (3, 0), ("50%", 0), (0, 1), (0, "40%"), (0, "100%")]),
    seed=st.integers(0, 2**32),
)
def test_it_settles_whatever_fails_and_then_writes_nothing(
    steps: list[tuple[str, int, int]], bounds: tuple[Any, Any], seed: int
) -> None:
    """steps: the image, the number of nodes, and which of them is tainted."""
    rng = random.Random(seed)
    w = world(0, "a", *bounds)
    for image, count, tainted in steps:
        change(w, image, *bounds)
        for number in range(6):
            name = f"n{number}"
            if number >= count and (NODES, "", name) in w.objects:
                w.remove(NODES, "", name)
            elif number < count:
                w.put(NODES, node(name, *([("broken", "NoExecute")] if number == tainted else [])))
        for controller, key in w.told():
            w.step(controller, key, lambda: rng.random() < 0.3)
            w.look_again(controller, key)
        make_ready(w, 0.5, rng)
    settle(w)
    collect_garbage(w)
    settle(w)
    image, count, tainted = steps[-1]
    assert placed(w) == {f"n{number}": [image] for number in range(count) if number != tainted}
    assert w.plan("daemonset", "n/logs").writes == []
    wanted = len(placed(w))
    assert [status(w).get(f, 0) for f in ("numberReady", "updatedNumberScheduled", "numberAvailable")] == [wanted] * 3


@pytest.mark.parametrize("surge", [False, True])
def test_nodes_whose_pods_are_refused_hold_up_no_others(surge: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    w = world(6, "a" if surge else "b", 0, 1)
    if surge:
        settle(w)
        change(w, "b", 0, 1)
    write = w.write

    def admit(one: Write) -> Object:
        if one.verb == "create" and any(f"'{name}'" in str(one.body) for name in ("n0", "n1", "n3")):
            raise Refused("denied")
        return write(one)

    monkeypatch.setattr(w, "write", admit)
    for _ in range(20):
        w.step("daemonset", "n/logs")
        make_ready(w)
    updated = [pod["spec"]["nodeName"] for pod in w.of(PODS) if pod["spec"]["containers"][0]["image"] == "b"]
    assert sorted(updated) == ["n2", "n4", "n5"]
    assert status(w)["numberReady"] == (6 if surge else 3)


def change_one_pod(w: World, rng: random.Random) -> None:
    """A pod starts, stops, fails, or changes its readiness."""
    pod = rng.choice(w.of(PODS))
    if "deletionTimestamp" in pod["metadata"] and rng.random() < 0.7:
        w.end(pod)
        return
    required = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    spec = pod["spec"] | {"nodeName": required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]}
    ready = {"type": "Ready", "status": rng.choice(["True"] * 9 + ["False"]), "lastTransitionTime": format_time(w.now)}
    phase = "Failed" if rng.random() < 0.02 else "Running"
    w.put(PODS, pod | {"spec": spec, "status": {"phase": phase, "conditions": [ready]}})


@pytest.mark.parametrize("min_ready", [0, 2])
@pytest.mark.parametrize("limits", [(2, 0), ("50%", 0), (0, 2), (0, "50%")])
def test_counting_settled_nodes_gives_the_same_plans_as_examining_them(
    limits: Any, min_ready: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(daemonset, "_BURST", 3)
    w, rng = world(12, "a", *limits), random.Random(1)
    settle(w)
    set_spec(w, minReadySeconds=min_ready)
    views = w.views["daemonset"]
    for turn in range(120):
        if turn % 40 == 0:
            change(w, f"image-{turn}", *limits)
        if turn % 3 == 0:
            taints = rng.choice([[], [], [], [("k", "NoSchedule")], [("k", "NoExecute")]])
            w.put(NODES, node(f"n{rng.randrange(14)}", *taints))
        for _ in range(4):
            change_one_pod(w, rng)
        w.now += timedelta(seconds=0.7)
        with monkeypatch.context() as patch:
            others = {name: value for name, value in views.memory.items() if name != "censuses"}
            patch.setattr(views, "memory", copy.deepcopy(others))
            patch.setattr(daemonset.Census, "_try_settle", lambda *_: False)
            expected = w.plan("daemonset", "n/logs")
        plan = w.step("daemonset", "n/logs")
        assert plan.writes == expected.writes
        assert plan.requeue_after == pytest.approx(expected.requeue_after)


def test_nodes_that_wait_in_a_rollout_are_not_examined() -> None:
    w = world(40, "a", "50%")
    settle(w)
    change(w, "b", "50%")
    w.settle()
    stopping = [pod for pod in w.of(PODS) if "deletionTimestamp" in pod["metadata"]]
    w.end(stopping[0])
    w.step("daemonset", "n/logs")
    assert len(stopping) == 20
    assert len(w.views["daemonset"].memory["censuses"]["n/logs"].open) <= 2, "the empty node, and the next one"


def test_a_new_node_is_the_only_one_that_is_examined() -> None:
    w = world(20)
    settle(w)
    w.put(NODES, node("new"))
    w.step("daemonset", "n/logs")
    assert w.views["daemonset"].memory["censuses"]["n/logs"].open == {"new"}
    assert (status(w)["desiredNumberScheduled"], status(w)["numberAvailable"]) == (21, 20)
