"""Goal: the scheduler as a library takes objects, files, clusters and arrays, explains what it decided, and survives
plugins that fail. Method: small clusters; a large one for the time with the GIL."""

import json
import sys
import threading
from array import array
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from knarr import Cluster
from knarr.client.errors import Forbidden
from knarr.scheduler import Plugin, Snapshot
from knarr.sdk.objects import InputError

from tests.support.polling import eventually


def node(name: str, cpu: int = 4, **labels: str) -> dict[str, Any]:
    room = {"cpu": str(cpu), "memory": "64Gi", "pods": "110"}
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"allocatable": room}}


def pod(name: str, cpu: int = 1, group: str = "", **spec: Any) -> dict[str, Any]:
    metadata: dict[str, Any] = {"name": name}
    if group:
        metadata["labels"] = {"scheduling.x-k8s.io/pod-group": group}
        metadata["annotations"] = {"scheduling.x-k8s.io/min-available": "2"}
    container = {"name": "c", "image": "i", "resources": {"requests": {"cpu": str(cpu)}}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}


def test_a_plan_names_nodes_and_reasons_in_the_order_of_the_pods() -> None:
    snapshot = Snapshot([node("a", 4), node("b", 2)])
    plan = snapshot.decide([pod("large", 3), pod("huge", 8), pod("small", 2)])
    assert (list(plan), plan[0], plan[1:]) == (["a", None, "b"], "a", [None, "b"])
    assert plan.reasons[1].startswith("0/2 nodes are available: 2 Insufficient cpu.")
    assert snapshot.waiting == [("default", "huge")]
    assert list(snapshot.decide()) == [None], "a second run changes nothing"
    with pytest.raises(ValueError, match="two pods named default/small"):
        snapshot.decide([pod("small")])


def test_a_pod_that_an_api_server_would_refuse_is_refused() -> None:
    snapshot = Snapshot([node("a")])
    negative = r"pod default/p: spec.containers\[0\].resources.requests\[cpu\]: Invalid value: .-1.: must be greater"
    with pytest.raises(ValueError, match=negative):
        snapshot.decide([pod("fits"), pod("p", -1)])
    assert snapshot.waiting == [], "nothing was decided"
    with pytest.raises(ValueError, match=r"requests\[cpu\]: Invalid value: .many.: quantities must match"):
        snapshot.decide([pod("p", "many")])  # type: ignore[arg-type]
    skew = {"maxSkew": 0, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    with pytest.raises(ValueError, match=r"topologySpreadConstraints\[0\].maxSkew: Invalid value: 0: must be greater"):
        Snapshot([pod("p", topologySpreadConstraints=[skew])])


@pytest.mark.parametrize(
    ("resources", "fitting"),
    [({"requests": {"cpu": 0.5}}, 4), ({"limits": {"cpu": "1"}}, 2), ({"limits": {"example.com/gpu": 1}}, 0)],
)
def test_objects_are_decoded_and_defaulted_as_by_the_server(resources: dict[str, Any], fitting: int) -> None:
    only_capacity = node("a") | {"status": {"capacity": {"cpu": 2.0, "memory": "1Gi", "pods": 110}}}
    spec = {"containers": [{"name": "c", "image": "i", "resources": resources}]}
    plan = Snapshot([only_capacity]).decide([pod(f"p{number}") | {"spec": spec} for number in range(10)])
    assert list(plan).count("a") == fitting


def workload(kind: str, **spec: Any) -> dict[str, Any]:
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod("")["spec"]}
    return {
        "apiVersion": "batch/v1" if kind == "Job" else "apps/v1",
        "kind": kind,
        "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": template, **spec},
    }


def test_a_workload_stands_for_its_pods() -> None:
    snapshot = Snapshot([node("a", 2)])
    assert list(snapshot.whatif(add=[workload("Job", parallelism=5, completions=2)])) == ["a", "a"]
    assert list(snapshot.whatif(add=[workload("StatefulSet")])) == ["a"]
    plan = snapshot.decide([workload("Deployment", replicas=3)])
    assert (list(plan), plan.pods[2]) == (["a", "a", None], ("default", "web-2"))
    assert "Insufficient cpu" in plan.reasons[2]


def test_a_daemon_set_has_a_pod_for_each_node_that_it_selects_and_tolerates() -> None:
    nodes = [
        node("free", disk="ssd"),
        node("full", 0, disk="ssd"),
        node("cordoned", disk="ssd") | {"spec": {"unschedulable": True}},
        node("tainted", disk="ssd") | {"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}},
        node("other"),
    ]
    daemon_set = workload("DaemonSet")
    daemon_set["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}
    snapshot = Snapshot(nodes)
    changed = snapshot.whatif(add=[daemon_set, node("new", disk="ssd")], remove=["full"])
    assert set(changed) == {"free", "cordoned", "new"}
    plan = snapshot.decide([daemon_set])
    assert [name for _, name in plan.pods] == ["web-free", "web-full", "web-cordoned"]
    assert list(plan) == ["free", None, "cordoned"] and "1 Insufficient cpu" in plan.reasons[1]


def test_the_pods_of_a_deployment_are_spread() -> None:
    nodes = [node(name, cpu, **{"kubernetes.io/hostname": name}) for name, cpu in (("a", 100), ("b", 200))]
    snapshot = Snapshot(nodes)
    snapshot.decide([workload("Deployment", replicas=2)])
    scores = {report.scores["PodTopologySpread"] for report in snapshot.explain("web-1").nodes.values()}
    assert len(scores) == 2


def test_a_pod_with_an_unknown_priority_class_is_placed_with_a_warning() -> None:
    with pytest.warns(UserWarning, match="no PriorityClass 'none'"):
        assert Snapshot([node("a")]).decide([pod("p", priorityClassName="none")]).nodes == ["a"]


def test_what_cannot_be_placed_is_rejected() -> None:
    for item, message in (
        ({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}}, "ConfigMap c has no pods to place"),
        (workload("Deployment", replicas="3"), "replicas of a Deployment must be a whole number"),
    ):
        with pytest.raises(InputError, match=message):
            Snapshot([node("a")]).decide([item])


def test_a_priority_class_gives_the_right_to_preempt() -> None:
    high = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    polite = high | {"metadata": {"name": "polite"}, "preemptionPolicy": "Never"}
    snapshot = Snapshot([node("a", 1), pod("low", nodeName="a"), high, polite])
    assert list(snapshot.whatif(add=[pod("p", priorityClassName="polite")])) == [None]
    plan = snapshot.decide([pod("p", priorityClassName="high")])
    assert (list(plan), plan.evicted) == (["a"], [("default", "low", "a")])


def test_an_explanation_has_the_reasons_and_scores_of_every_node() -> None:
    snapshot = Snapshot([node("a", 4), node("b", 4), node("c", 1)])
    snapshot.decide([pod("first", 4), pod("second", 2), pod("third", 9)])
    first, second = snapshot.explain("first"), snapshot.explain(("default", "second"))
    assert first.node is not None and second.node is not None and {first.node, second.node} == {"a", "b"}
    assert second.nodes[first.node].reasons == second.nodes["c"].reasons == ["Insufficient cpu"]
    assert second.nodes[second.node].scores["NodeResourcesFit"] > 0
    third = snapshot.explain(pod("third"))
    assert third.node is None and third.reason.startswith("0/3 nodes")
    with pytest.raises(ValueError, match="nothing was decided about default/fourth"):
        snapshot.explain("fourth")


def test_whatif_changes_nothing() -> None:
    snapshot = Snapshot([node("a"), node("b")])
    snapshot.decide([pod("one", 4), pod("two", 4), pod("three", 4)])
    before = snapshot.waiting
    assert list(snapshot.whatif(add=node("c"))) == ["c"]
    plan = snapshot.whatif(add=[node("c"), node("d")], drain="a", remove=["b"])
    assert sorted(map(str, plan)) == ["None", "c", "d"]
    assert snapshot.waiting == before and snapshot.nodes == ["a", "b"]
    with pytest.raises(ValueError, match="no node 'x'"):
        snapshot.whatif(drain=["x"])


def test_arrays_go_in_and_come_out() -> None:
    cpu, memory = np.full(100_000, 100), np.full(100_000, 1 << 20)
    nodes = [node(f"n{number}", 64) for number in range(1000)]
    for each in nodes:
        each["status"]["allocatable"]["pods"] = "1000"
    plans = [Snapshot(nodes, seed=seed).decide(pod("job"), cpu=cpu, memory=memory) for seed in (1, 1, 2)]
    positions = [np.asarray(plan.positions) for plan in plans]
    assert positions[0].dtype == np.int32 and (positions[0] >= 0).all()
    assert np.bincount(positions[0]).max() <= 640
    assert (positions[0] == positions[1]).all() and (positions[0] != positions[2]).any()
    few = Snapshot(nodes).decide(pod("job"), cpu=[100, 200], memory=array("q", [1, 1]))
    assert few.pods == [("default", "job-0"), ("default", "job-1")]
    for wrong in ([-1], [1, 2]):
        with pytest.raises(ValueError, match=r"negative|2 cpu requests"):
            Snapshot(nodes).decide(pod("job"), cpu=wrong, memory=[1])


def test_other_threads_run_meanwhile() -> None:
    snapshot = Snapshot([node(f"n{number}", 64) for number in range(1000)])
    job, cpu, memory = pod("job"), [100] * 100_000, [1 << 20] * 100_000
    ended, ticks = threading.Event(), 0

    def tick() -> None:
        nonlocal ticks
        while not ended.wait(0.001):
            ticks += 1

    def ticked_meanwhile() -> bool:
        before = ticks
        snapshot.decide(job, cpu=cpu, memory=memory)
        return ticks > before

    # From here on, the other thread runs only if this one releases the GIL.
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1000)
    thread = threading.Thread(target=tick)
    try:
        thread.start()
        eventually(ticked_meanwhile)
    finally:
        sys.setswitchinterval(interval)
        ended.set()
        thread.join()


def test_a_snapshot_is_read_from_a_file_or_a_cluster(tmp_path: Path) -> None:
    file = tmp_path / "cluster.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [node("a"), pod("one")]}))
    assert list(Snapshot(file).decide()) == ["a"]
    with pytest.raises(InputError, match="apiVersion is missing"):
        Snapshot([{"metadata": {"name": "a"}}])
    (tmp_path / "wrong.yaml").write_text("apiVersion: kubescheduler.config.k8s.io/v1\nkind: X\n")
    with pytest.raises(InputError, match=r"wrong.yaml, line 2: kind: Invalid value"):
        Snapshot(configuration=tmp_path / "wrong.yaml")
    with Cluster() as c:
        names = c.add_nodes(2)
        c.client.create(pod("other", schedulerName="nobody"))
        snapshot = Snapshot.of_cluster(c.client)
        assert sorted(snapshot.nodes) == sorted(names)
        assert "no profile is named" in snapshot.decide().reasons[0]


def test_a_gang_is_placed_together_or_not_at_all() -> None:
    snapshot = Snapshot([node("a", 1), node("b", 1), node("c", 1)])
    plan = snapshot.decide([pod("a0", group="a"), pod("b0", group="b"), pod("a1", group="a"), pod("b1", group="b")])
    assert sorted(plan.reasons) in ([0, 2], [1, 3])


def local_storage(nodes: str, claims: str) -> list[dict[str, Any]]:
    """A disk on each of these nodes, and claims for such disks. Each letter is a name."""
    spec = {"storageClassName": "local", "accessModes": ["ReadWriteOnce"]}
    waits = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    objects: list[dict[str, Any]] = [
        {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"}, **waits}
    ]
    for name in nodes:
        term = {"matchExpressions": [{"key": "host", "operator": "In", "values": [name]}]}
        disk = {**spec, "capacity": {"storage": "1Gi"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        volume = {"metadata": {"name": name}, "spec": disk, "status": {"phase": "Available"}}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolume", **volume})
    for name in claims:
        claim = {"metadata": {"name": name}, "spec": {**spec, "resources": {"requests": {"storage": "1Gi"}}}}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolumeClaim", **claim})
    return objects


def test_a_claim_keeps_its_volume_in_later_decisions_but_not_after_whatif() -> None:
    def user(claim: str) -> dict[str, Any]:
        return pod(claim, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": claim}}])

    snapshot = Snapshot([*(node(name, host=name) for name in "abc"), *local_storage("ab", claims="xyz")])
    assert set(snapshot.whatif(add=[user("y"), user("z")])) == {"a", "b"}
    [first] = snapshot.decide([user("x")])
    second, third = snapshot.decide([user("y"), user("z")])
    assert ({first, second}, third) == ({"a", "b"}, None)
    assert snapshot.explain("y").nodes[first].reasons == ["node(s) didn't find available persistent volumes to bind"]
    assert list(snapshot.whatif(drain=[first])) == [None, None], "the volume of x is on that node"
    assert list(snapshot.whatif(add=local_storage("c", claims=""))) == ["c"]


@pytest.mark.parametrize("hidden", ["csidrivers", "csistoragecapacities"])
def test_a_user_who_may_not_list_storage_capacity_gets_a_snapshot_without_it(hidden: str) -> None:
    group = {"apiVersion": "storage.k8s.io/v1", "metadata": {"name": "local"}}
    waits = {"provisioner": "local", "volumeBindingMode": "WaitForFirstConsumer"}
    objects = {
        "nodes": [node("a")],
        "storageclasses": [{**group, "kind": "StorageClass", **waits}],
        "persistentvolumeclaims": local_storage("", claims="x")[1:],
        "csidrivers": [{**group, "kind": "CSIDriver", "spec": {"storageCapacity": True}}],
    }
    user = pod("p", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}])

    class Restricted:
        def list(self, kind: str, _namespace: str) -> Any:
            if kind.startswith(hidden):
                raise Forbidden(403, "Forbidden", "no")
            return objects.get(kind.partition(".")[0], [])

    everything = Snapshot([item for items in objects.values() for item in items])
    assert "did not have enough free storage" in everything.decide([user]).reasons[0]
    with pytest.warns(UserWarning, match=f"you may not list {hidden}"):
        assert list(Snapshot.of_cluster(Restricted()).decide([user])) == ["a"]


class Picky(Plugin):
    """Admits nodes with the pod's name, and prefers some."""

    weight = 100
    timeout = 120.0

    def __init__(self) -> None:
        self.calls = 0
        self.wake = threading.Event()

    def concerns(self, pod: Any) -> bool:
        return "free" not in pod["metadata"]["name"]

    def filter(self, pods: list[Any], nodes: list[Any]) -> Any:
        self.calls += 1
        names = [pod["metadata"]["name"] for pod in pods]
        if "sleeps" in names:
            self.wake.wait()
        if "raises" in names:
            raise RuntimeError("no idea")
        return np.array([[node["metadata"]["name"] != "refused" for node in nodes] for _ in names])

    def score(self, pods: list[Any], nodes: list[Any]) -> Any:
        return [[100 if node["metadata"]["name"] == "best" else 0 for node in nodes] for _ in pods]


def test_a_plugin_filters_and_scores_in_batches() -> None:
    plugin = Picky()
    snapshot = Snapshot([node("refused"), node("good", 64), node("best", 64)], plugins=[plugin])
    plan = snapshot.decide([pod(f"p{number}", 0) for number in range(100)])
    assert set(plan) == {"best"} and plugin.calls == 1
    report = snapshot.explain("p7").nodes
    assert report["best"].scores["Picky"] == 10_000 and report["good"].scores["Picky"] == 0
    assert report["refused"].reasons == ["node(s) were refused by Picky"]
    assert list(snapshot.whatif(remove=["best"])) == ["good"] * 100


def test_a_plugin_that_raises_or_sleeps_costs_only_its_own_pods() -> None:
    nodes = [node("good", 64), node("best", 64)]
    plan = Snapshot(nodes, plugins=[Picky()]).decide([pod("a"), pod("raises"), pod("b"), pod("free")])
    assert [plan[0], plan[1], plan[2]] == ["best", None, "best"] and plan[3] is not None
    assert "2 Picky raised RuntimeError: no idea" in plan.reasons[1]
    sleeper = Picky()
    sleeper.timeout = 0.2
    plan = Snapshot(nodes, plugins=[sleeper]).decide([pod("sleeps"), *(pod(f"free-{n}", 0) for n in range(100))])
    sleeper.wake.set()
    assert plan[0] is None and "did not return within 0.2 s" in plan.reasons[0]
    assert None not in plan[1:]
