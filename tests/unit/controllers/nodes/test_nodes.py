"""Nodes that fall silent, one or a whole zone, and the pods on them. Method: controllers over plain dicts, with a clock
that jumps; a node that is well sends a heartbeat at each step."""

from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import LEASES, NODES, PODS
from knarr.controllers.nodes import _silence, node_lifecycle, pod_garbage_collector, taint_eviction
from knarr.controllers.nodes._zones import EvictionRates, Zones
from knarr.controllers.runtime.plan import Write
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START, Refused, World

UNREACHABLE = "node.kubernetes.io/unreachable"
NOT_READY = "node.kubernetes.io/not-ready"
FOR_A_WHILE = {"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}


class Nodes:
    """Nodes by name, each in a zone; those in `dead` send nothing."""

    def __init__(self, zones: dict[str, str], **settings: Any) -> None:
        self.world = World(node_lifecycle.CONTROLLER, taint_eviction.CONTROLLER, settings=settings)
        self.zones = zones
        self.dead: set[str] = set()
        self.writes = 0
        for name, zone in zones.items():
            labels = {"topology.kubernetes.io/zone": zone}
            self.world.put(NODES, {"metadata": {"name": name, "labels": labels}, "spec": {}})
        self.beat()

    def beat(self) -> None:
        for node in self.world.of(NODES):
            if node["metadata"]["name"] not in self.dead:
                now = self.world.now.strftime("%Y-%m-%dT%H:%M:%SZ")
                ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now}
                self.world.put(NODES, node | {"status": {"conditions": [ready]}})

    def go(self, seconds: int) -> None:
        """Let time pass, in steps of 5 seconds, with a look at every node in each."""
        for _ in range(seconds // 5):
            self.world.now += timedelta(seconds=5)
            self.beat()
            for name in self.zones:
                self.world.look_again("node-lifecycle", f"/{name}")
                self.world.look_again("taint-eviction", f"/{name}")
            self.writes = self.world.settle()

    def leaving(self) -> list[str]:
        """The nodes whose pods are to go."""
        return [
            node["metadata"]["name"]
            for node in self.world.of(NODES)
            if any(taint["effect"] == "NoExecute" for taint in node["spec"].get("taints") or ())
        ]

    def pods(self) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.world.of(PODS) if "deletionTimestamp" not in pod["metadata"]]


def put_pod(nodes: Nodes, name: str, node: str, *tolerations: dict[str, Any]) -> None:
    spec = {"nodeName": node, "tolerations": list(tolerations)}
    ready = [{"type": "Ready", "status": "True"}]
    pod = {"metadata": {"name": name, "namespace": "n"}, "spec": spec}
    nodes.world.put(PODS, pod | {"status": {"phase": "Running", "conditions": ready}})


def test_a_node_that_falls_silent_and_comes_back() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "moves", "a", FOR_A_WHILE)
    put_pod(nodes, "daemon", "a", {"operator": "Exists"})
    nodes.go(10)
    assert nodes.writes == 0
    nodes.dead = {"a"}
    nodes.go(60)
    (node, _) = nodes.world.of(NODES)
    assert {c["type"]: c["status"] for c in node["status"]["conditions"]} == dict.fromkeys(
        ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure"), "Unknown"
    )
    assert {(t["key"], t["effect"]) for t in node["spec"]["taints"]} == {
        (UNREACHABLE, "NoSchedule"),
        (UNREACHABLE, "NoExecute"),
    }
    assert nodes.world.of(PODS)[0]["status"]["conditions"][0]["status"] == "False"
    nodes.go(280)
    assert nodes.pods() == ["moves", "daemon"]
    nodes.go(20)
    assert nodes.pods() == ["daemon"]
    assert ("TaintManagerEviction", "Marking for deletion Pod n/moves") in nodes.world.events
    nodes.dead = set()
    nodes.go(10)
    assert nodes.world.of(NODES)[0]["spec"]["taints"] == []
    assert nodes.writes == 0


def test_a_pod_stays_whose_node_comes_back_in_time() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "moves", "a", FOR_A_WHILE)
    nodes.dead = {"a"}
    nodes.go(200)
    nodes.dead = set()
    nodes.go(300)
    assert nodes.pods() == ["moves"]
    assert nodes.world.events[-1] == ("TaintManagerEviction", "Cancelling deletion of Pod n/moves")


def test_a_node_that_flaps_keeps_its_pods() -> None:
    """It is gone for 100 seconds and back for 20, again and again: what a pod tolerates begins anew each time."""
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "moves", "a", FOR_A_WHILE)
    for _ in range(10):
        nodes.dead = {"a"}
        nodes.go(100)
        assert nodes.leaving() == ["a"]
        nodes.dead = set()
        nodes.go(20)
        assert nodes.leaving() == []
    assert nodes.pods() == ["moves"]


def test_nodes_of_a_zone_lose_their_pods_one_after_the_other() -> None:
    nodes = Nodes({f"n{n}": "z" for n in range(10)})
    nodes.dead = {"n0", "n1", "n2"}
    nodes.go(55)
    seen = []
    for _ in range(5):
        seen.append(len(nodes.leaving()))
        nodes.go(5)
    assert seen == [1, 1, 2, 2, 3]


def test_a_zone_that_is_mostly_silent_keeps_its_pods() -> None:
    """The network is more likely to be broken than 6 of 10 nodes."""
    nodes = Nodes({f"n{n}": "z" for n in range(10)})
    nodes.dead = {f"n{n}" for n in range(6)}
    nodes.go(200)
    assert nodes.leaving() == []
    nodes.dead = {"n0", "n1"}
    nodes.go(30)
    assert nodes.leaving() == ["n0", "n1"]


def test_a_zone_that_is_gone_loses_its_pods_while_others_are_well() -> None:
    nodes = Nodes({"a1": "a", "a2": "a", "a3": "a", "b1": "b"})
    nodes.dead = {"a1", "a2", "a3"}
    nodes.go(90)
    assert nodes.leaving() == ["a1", "a2", "a3"]


def test_nothing_is_evicted_when_every_node_is_silent() -> None:
    nodes = Nodes({"a": "a", "b": "b"})
    nodes.dead = {"a"}
    nodes.go(70)
    assert nodes.leaving() == ["a"]
    nodes.dead = {"a", "b"}
    nodes.go(70)
    assert nodes.leaving() == []
    assert nodes.writes == 0


@pytest.mark.parametrize(
    ("unwell", "ready", "seconds"),
    [(1, 9, 10), (2, 0, 10), (5, 5, 10), (6, 4, None), (60, 40, 100), (30, 70, 10)],
)
def test_the_rates_of_a_zone(unwell: int, ready: int, seconds: float | None) -> None:
    """How long the second node waits after the first; None: for ever."""
    zones = Zones()
    nodes = [("z", False)] * unwell + [("z", True)] * ready + [("other", True)]
    zones.refresh(nodes, EvictionRates(), START)
    first = zones.wait("z", START)
    if seconds is None:
        assert first == float("inf")
    else:
        assert first == 0
        assert zones.wait("z", START) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("toleration", "seconds"),
    [
        ({"operator": "Exists"}, None),
        ({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}, 30.0),
        ({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": -1}, 0.0),
        ({"key": "k", "value": "v"}, None),
        ({"key": "k", "value": "w"}, 0.0),
        ({"key": "other", "operator": "Exists"}, 0.0),
        ({"key": "k", "operator": "Exists", "effect": "NoSchedule"}, 0.0),
    ],
)
def test_tolerations(toleration: dict[str, Any], seconds: float | None) -> None:
    taint = {"key": "k", "value": "v", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}
    assert taint_eviction.seconds_tolerated([toleration], [taint]) == seconds


@pytest.mark.parametrize("added", [{"timeAdded": "2020-01-01T00:00:00Z"}, {"timeAdded": "2040-01-01T00:00:00Z"}, {}])
def test_tolerated_time_starts_when_the_controller_sees_the_taint(added: dict[str, str]) -> None:
    w = World(taint_eviction.CONTROLLER)
    taint = {"key": UNREACHABLE, "effect": "NoExecute", **added}
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {"taints": [taint]}})
    for name, tolerations in (("leaves", [FOR_A_WHILE]), ("stays", [{"operator": "Exists"}, FOR_A_WHILE])):
        w.put(
            PODS, {"metadata": {"name": name, "namespace": "a"}, "spec": {"nodeName": "n1", "tolerations": tolerations}}
        )
    assert w.step("taint-eviction", "/n1").writes == []
    w.now += timedelta(seconds=300)
    assert {write.name for write in w.step("taint-eviction", "/n1").writes} == {"leaves"}


@pytest.mark.parametrize("fault", ["paused controller", "slow server", "no server"])
def test_a_node_may_report_its_recovery_after_an_outage_of_the_master(fault, monkeypatch) -> None:
    w = World(taint_eviction.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {"taints": [{"key": UNREACHABLE, "effect": "NoExecute"}]}})
    w.put(PODS, {"metadata": {"name": "p", "namespace": "a"}, "spec": {"nodeName": "n1", "tolerations": [FOR_A_WHILE]}})
    monkeypatch.setattr(_silence, "time", SimpleNamespace(monotonic=lambda: w.now.timestamp()))
    w.step("taint-eviction", "/n1")
    w.now += timedelta(seconds=400 if fault == "paused controller" else 300)

    def respond(_question):
        w.now += timedelta(seconds=20 if fault == "slow server" else 0)
        return ConnectionFailed("down") if fault == "no server" else w.of(NODES)[0]

    with monkeypatch.context() as patch:
        patch.setattr(w, "respond", respond)
        plan = w.step("taint-eviction", "/n1")
    began = w.now
    while not plan.writes:
        w.now += timedelta(seconds=plan.requeue_after)
        plan = w.step("taint-eviction", "/n1")
    assert (w.now - began).total_seconds() == pytest.approx(50, abs=0.1)


def test_a_terminating_pod_on_a_tainted_node_is_marked_as_disrupted_once() -> None:
    w = World(taint_eviction.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}})
    metadata = {"name": "p", "namespace": "a", "deletionTimestamp": "2040-01-01T00:00:00Z"}
    w.put(PODS, {"metadata": metadata, "spec": {"nodeName": "n1"}})
    assert [len(w.step("taint-eviction", "/n1").writes) for _ in range(2)] == [1, 0]
    [target] = w.of(PODS)[0]["status"]["conditions"]
    assert (target["type"], target["status"], target["reason"]) == (
        "DisruptionTarget",
        "True",
        "DeletionByTaintManager",
    )


def test_a_pod_whose_status_cannot_be_written_does_not_keep_others_on_a_tainted_node() -> None:
    w = World(taint_eviction.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}})
    for name in ("bad", "good"):
        w.put(PODS, {"metadata": {"name": name, "namespace": "a"}, "spec": {"nodeName": "n1"}})
    write = w.write

    def reject_bad(each: Write) -> Any:
        if each.name == "bad":
            raise Refused("too large")
        return write(each)

    w.write = reject_bad  # type: ignore[method-assign]
    for _ in range(2):
        w.step("taint-eviction", "/n1")
    assert [pod["metadata"]["name"] for pod in w.of(PODS) if "deletionTimestamp" in pod["metadata"]] == ["good"]


def test_the_pods_of_a_node_that_has_not_reported_yet_stay_ready_for_its_grace_period() -> None:
    nodes = Nodes({"a": "z"})
    nodes.zones["new"], nodes.dead = "z", {"new"}
    nodes.world.put(NODES, {"metadata": {"name": "new"}, "spec": {}})
    put_pod(nodes, "p", "new", FOR_A_WHILE)
    for seconds, ready in ((30, "True"), (60, "False")):
        nodes.go(seconds)
        assert nodes.world.of(PODS)[0]["status"]["conditions"][0]["status"] == ready


def report(nodes: Nodes, name: str, state: str) -> None:
    """The node's own report of its condition Ready."""
    ready = {"type": "Ready", "status": state, "lastHeartbeatTime": format_time(nodes.world.now)}
    nodes.world.put(NODES, nodes.world.objects[NODES, "", name] | {"status": {"conditions": [ready]}})


def test_pods_leave_a_node_that_changes_between_not_ready_and_unreachable() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "moves", "a", FOR_A_WHILE, FOR_A_WHILE | {"key": NOT_READY})
    nodes.dead = {"a"}
    for _ in range(3):
        report(nodes, "a", "False")
        for seconds, key in ((20, NOT_READY), (80, UNREACHABLE)):
            nodes.go(seconds)
            assert {taint["key"] for taint in nodes.world.of(NODES)[0]["spec"]["taints"]} == {key}
            assert nodes.pods() == ["moves"]
    nodes.go(10)
    assert nodes.pods() == []


@pytest.mark.parametrize(("second", "left"), [(1000, 200), (250, 200), (50, 50), (None, None)])
def test_a_changed_toleration_can_advance_or_cancel_an_eviction_but_not_postpone_it(
    second: int | None, left: int | None
) -> None:
    """The pod tolerates 300 seconds, of which 100 have passed."""
    w = World(taint_eviction.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {"taints": [{"key": UNREACHABLE, "effect": "NoExecute"}]}})
    for seconds in (300, second):
        spec = {"nodeName": "n1", "tolerations": [FOR_A_WHILE | {"tolerationSeconds": seconds}]}
        w.put(PODS, {"metadata": {"name": "p", "namespace": "a"}, "spec": spec})
        plan = w.step("taint-eviction", "/n1")
        w.now += timedelta(seconds=100)
    assert plan.requeue_after == pytest.approx(left, abs=0.1)


@pytest.mark.parametrize(
    "key", ["unschedulable", "network-unavailable", "disk-pressure", "memory-pressure", "pid-pressure"]
)
def test_an_administrators_noexecute_taint_stays(key: str) -> None:
    nodes = Nodes({"a": "z"})
    taints = [{"key": f"node.kubernetes.io/{key}", "effect": effect} for effect in ("NoExecute", "NoSchedule")]
    nodes.world.put(NODES, nodes.world.of(NODES)[0] | {"spec": {"taints": taints}})
    nodes.go(5)
    assert nodes.world.of(NODES)[0]["spec"]["taints"] == taints[:1]


def state_of(nodes: Nodes, name: str) -> str | None:
    ready = find_condition(nodes.world.objects[NODES, "", name].get("status", {}).get("conditions"), "Ready")
    return ready and ready["status"]


def renew(nodes: Nodes, name: str) -> None:
    spec = {"renewTime": format_time(nodes.world.now)}
    nodes.world.put(LEASES, {"metadata": {"name": name, "namespace": "kube-node-lease"}, "spec": spec})


def label(nodes: Nodes, name: str, labels: dict[str, str]) -> None:
    node = nodes.world.objects[NODES, "", name]
    nodes.world.put(NODES, node | {"metadata": node["metadata"] | {"labels": node["metadata"]["labels"] | labels}})


def test_pods_stay_ready_while_their_node_itself_reports_that_it_is_not() -> None:
    """Containers go on serving while the runtime restarts. They are marked when the node falls silent."""
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "p", "a", {"operator": "Exists"})
    nodes.dead = {"a"}
    report(nodes, "a", "False")
    for seconds, ready in ((40, "True"), (20, "False")):
        nodes.go(seconds)
        assert nodes.leaving() == ["a"]
        assert nodes.world.of(PODS)[0]["status"]["conditions"][0]["status"] == ready
    assert nodes.world.events == [("NodeNotReady", "Node is not ready")]


def test_a_ready_node_that_falls_silent_and_its_pods_get_one_event_each() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    put_pod(nodes, "p", "a", FOR_A_WHILE)
    nodes.dead = {"a"}
    nodes.go(100)
    assert [message for _, message in nodes.world.events] == ["Node a status is now: NodeNotReady", "Node is not ready"]


def test_a_stale_view_of_a_node_overwrites_neither_its_report_nor_its_taints() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    nodes.go(5)
    nodes.world.stalled.add(NODES)
    nodes.world.now += timedelta(seconds=60)
    nodes.beat()
    node = nodes.world.put(
        NODES, nodes.world.of(NODES)[0] | {"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}
    )
    assert nodes.world.step("node-lifecycle", "/a").writes
    assert nodes.world.of(NODES)[0] == node and nodes.world.events == []


def test_a_node_without_a_status_lives_as_long_as_it_renews_its_lease() -> None:
    nodes = Nodes({"a": "z"})
    nodes.zones["new"], nodes.dead = "z", {"new"}
    created = nodes.world.put(NODES, {"metadata": {"name": "new"}, "spec": {}})["metadata"]["creationTimestamp"]
    for _ in range(4):
        renew(nodes, "new")
        nodes.go(30)
    assert state_of(nodes, "new") is None
    nodes.world.remove(LEASES, "kube-node-lease", "new")
    nodes.go(40)
    conditions = nodes.world.objects[NODES, "", "new"]["status"]["conditions"]
    assert {(one["status"], one["reason"], one["lastHeartbeatTime"]) for one in conditions} == {
        ("Unknown", "NodeStatusNeverUpdated", created)
    }


def test_a_new_node_of_a_former_name_has_its_own_grace_period() -> None:
    nodes = Nodes({"a": "z"})
    nodes.zones["new"], nodes.dead = "z", {"new"}
    for uid in ("first", "second"):
        nodes.world.put(NODES, {"metadata": {"name": "new", "uid": uid}, "spec": {}})
        nodes.go(50)
        assert state_of(nodes, "new") is None


@pytest.mark.parametrize("others", [{}, {"b": "other"}, {"b": "z"}])
def test_a_node_that_is_excluded_from_its_zones_health_still_loses_its_pods(others: dict[str, str]) -> None:
    nodes = Nodes({"a": "z"} | others)
    label(nodes, "a", {"node.kubernetes.io/exclude-disruption": ""})
    nodes.dead = {"a"}
    nodes.go(60)
    assert nodes.leaving() == ["a"]


@pytest.mark.parametrize("name", ["zone", "region"])
def test_the_beta_labels_name_a_zone_too(name: str) -> None:
    """As one zone, these nodes would be mostly silent and keep their pods."""
    nodes = Nodes(dict.fromkeys("abcd", "z"))
    label(nodes, "d", {f"failure-domain.beta.kubernetes.io/{name}": "other"})
    nodes.dead = set("abc")
    nodes.go(90)
    assert nodes.leaving() == list("abc")


@pytest.mark.parametrize("name", ["os", "arch"])
@pytest.mark.parametrize(("stable", "beta", "after"), [("x", None, "x"), ("x", "y", "x"), (None, "y", "y")])
def test_a_beta_label_follows_its_stable_one(name: str, stable: str | None, beta: str | None, after: str) -> None:
    nodes = Nodes({"a": "z"})
    nodes.world.settle()
    labels = {f"kubernetes.io/{name}": stable, f"beta.kubernetes.io/{name}": beta}
    label(nodes, "a", {key: value for key, value in labels.items() if value})
    nodes.world.settle()
    assert nodes.world.of(NODES)[0]["metadata"]["labels"][f"beta.kubernetes.io/{name}"] == after


def test_the_pod_of_a_deleted_node_fails_with_the_reason_and_its_generation() -> None:
    w = World(pod_garbage_collector.CONTROLLER)
    w.put(PODS, {"metadata": {"name": "p", "namespace": "a", "finalizers": ["f"]}, "spec": {"nodeName": "gone"}})
    for _ in range(2):
        w.now += timedelta(seconds=40)
        w.step("pod-garbage-collector", "/all")
    status = w.of(PODS)[0]["status"]
    (target,) = status["conditions"]
    assert (status["phase"], status["observedGeneration"]) == ("Failed", 1)
    assert (target["status"], target["reason"], target["observedGeneration"]) == ("True", "DeletionByPodGC", 1)


def test_a_lost_node_is_checked_only_every_five_seconds() -> None:
    nodes = Nodes({"a": "z", "b": "z"})
    nodes.dead = {"a"}
    nodes.go(70)
    assert nodes.leaving() == ["a"]
    assert nodes.world.plan("node-lifecycle", "/a").requeue_after == 5


@pytest.mark.parametrize("set_back", [45, 3600])
def test_a_node_whose_clock_is_set_back_stays_ready(set_back: int) -> None:
    """It renews its Lease every ten seconds, and is checked only when the controller asks for that."""
    w, due = Nodes({"a": "z"}).world, 0.0
    for second in range(300):
        w.now = START + timedelta(seconds=second)
        if second % 10 == 0:
            shown = format_time(w.now - timedelta(seconds=set_back if second > 100 else 0))
            w.put(LEASES, {"metadata": {"namespace": "kube-node-lease", "name": "a"}, "spec": {"renewTime": shown}})
        if second >= due:
            plan = w.plan("node-lifecycle", "/a")
            assert not plan.writes, second
            due = second + (plan.requeue_after or 0)


def test_a_node_is_avoided_while_a_namespace_is_beyond_its_share_of_the_disk() -> None:
    nodes = Nodes({"a": "z"})

    def taints_with(reason: str) -> list[tuple[str, str]]:
        conditions = [
            {"type": "Ready", "status": "True"},
            {"type": "DiskPressure", "status": "False", "reason": reason},
        ]
        nodes.world.put(NODES, nodes.world.objects[NODES, "", "a"] | {"status": {"conditions": conditions}})
        nodes.world.settle()
        return [(each["key"], each["effect"]) for each in nodes.world.of(NODES)[0].get("spec", {}).get("taints") or ()]

    assert taints_with("NamespaceBeyondShare") == [("knarr.dev/disk-low", "PreferNoSchedule")]
    assert taints_with("KubeletHasNoDiskPressure") == []
