"""Goal: the harness for property tests lags as much as the runner allows, and no more. Method: a ReplicaSet and a
controller whose keys depend on each other's writes, over many seeds."""

from dataclasses import replace
from datetime import datetime

from knarr.client.resources import PODS, REPLICA_SETS
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.workloads import _replicas, replicaset

from tests.unit.controllers.lagging import Lagging, Written

SEEDS = range(20)


def put_set(w: Lagging, name: str) -> None:
    labels = {"app": name}
    spec = {"replicas": 3, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}
    w.put(REPLICA_SETS, {"metadata": {"name": name, "namespace": "n"}, "spec": spec})


def history(seed: int) -> list[tuple[str, int]]:
    """Each accepted write, with the number of pods before it."""
    writes: list[Written] = []
    w = Lagging(replicaset.CONTROLLER, seed=seed, check=writes.append, failures=0.2)
    put_set(w, "a")
    w.settle()
    return [(written.write.verb, len(written.before(PODS))) for written in writes]


def test_a_key_sees_its_own_writes() -> None:
    for seed in SEEDS:
        assert [entry for entry in history(seed) if entry[0] != "patch"] == [("create", n) for n in range(3)]


def test_the_seed_decides_the_history() -> None:
    assert [history(seed) for seed in SEEDS] == [history(seed) for seed in SEEDS]
    assert len({tuple(history(seed)) for seed in SEEDS}) > 1


def test_a_key_may_miss_the_writes_of_another() -> None:
    def only_one_pod(views: Views, key: str, now: datetime) -> Plan:
        body = {"metadata": {"generateName": "p-"}}
        return Plan([] if len(views[_replicas.Pod]) else [Write("create", PODS, "n", body=body)])

    counts = set()
    for seed in SEEDS:
        w = Lagging(replace(replicaset.CONTROLLER, reconcile=only_one_pod), seed=seed)
        put_set(w, "a")
        put_set(w, "b")
        w.settle()
        counts.add(len(w.of(PODS)))
    assert counts == {1, 2}
