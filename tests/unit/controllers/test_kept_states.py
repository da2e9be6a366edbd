"""Goal: a large ReplicaSet or disruption budget reads only the pods that have changed, and still decides as if it read
all. Method: after random changes, each plan is compared with that of a controller that has lost its memory."""

import random
from datetime import timedelta
from unittest.mock import Mock

import pytest
from knarr.client.resources import POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS
from knarr.controllers.nodes import disruption
from knarr.controllers.workloads import _deletion_order, replicaset
from knarr.controllers.workloads._key_queue import KeyQueue
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import World
from tests.unit.controllers.views import meta

COUNT = 100


def owner(kind, name):
    return [{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}]


def put_set(w, name, replicas):
    spec = {"replicas": replicas, "minReadySeconds": 3, "selector": {"matchLabels": {"set": name}}}
    w.put(REPLICA_SETS, meta(name, uid=name, ownerReferences=owner("Deployment", "d")) | {"spec": spec})


def put_pod(w, rng, number):
    name = "old" if number < COUNT else "new"
    since = format_time(w.now - timedelta(seconds=rng.randrange(9)))
    ready = {"type": "Ready", "status": rng.choice(["True"] * 9 + ["False"]), "lastTransitionTime": since}
    labels = {"set": name, "app": rng.choice("xxxxy")}
    made = meta(f"p{number}", labels=labels, ownerReferences=owner("ReplicaSet", name))
    status = {"phase": "Running", "conditions": [ready]}
    w.put(PODS, made | {"spec": {"nodeName": f"n{rng.randrange(60)}"}, "status": status})


def world(controller, rng):
    w = World(controller)
    put_set(w, "old", COUNT - 20)
    put_set(w, "new", 20)
    for number in range(COUNT + 20):
        put_pod(w, rng, number)
    return w


def check_plans(w, rng, controller, key, monkeypatch):
    for _ in range(40):
        number = rng.randrange(COUNT + 20)
        put_pod(w, rng, number)
        if rng.random() < 0.3:
            w.remove(PODS, "n", f"p{number}")
        w.now += timedelta(seconds=0.3)
        memory = w.views[controller].memory
        with monkeypatch.context() as patch:
            patch.setattr(w.views[controller], "memory", {})
            expected = w.plan(controller, key).writes
        assert expected and w.plan(controller, key).writes == expected
        assert key in memory["kept"].by_key


def test_a_set_deletes_the_same_pods_and_ranks_only_those_near_a_change(monkeypatch):
    monkeypatch.setattr(_deletion_order, "_age_sort_key", lambda *_: 0)  # A kept order does not follow the ages.
    rng = random.Random(1)
    w = world(replicaset.CONTROLLER, rng)
    check_plans(w, rng, "replicaset", "n/old", monkeypatch)
    w.now += timedelta(seconds=5)
    w.plan("replicaset", "n/old")
    rank = Mock(wraps=_deletion_order.deletion_rank)
    monkeypatch.setattr(_deletion_order, "deletion_rank", rank)
    put_pod(w, rng, 0)
    w.plan("replicaset", "n/old")
    assert 0 < rank.call_count < 10


@pytest.mark.parametrize("limit", [{"minAvailable": 50}, {"maxUnavailable": "20%"}])
def test_a_budget_has_the_same_status_and_reads_only_the_changed_pod(limit, monkeypatch):
    rng = random.Random(1)
    w = world(disruption.CONTROLLER, rng)
    for name in ("old", "new"):
        w.put(REPLICA_SETS, meta(name, uid=name) | {"spec": {"replicas": 50}})
    status = {"disruptedPods": {f"p{number}": format_time(w.now + timedelta(seconds=1)) for number in range(9)}}
    spec = {"selector": {"matchLabels": {"app": "x"}}} | limit
    w.put(POD_DISRUPTION_BUDGETS, meta("b") | {"spec": spec, "status": status})
    check_plans(w, rng, "disruption", "n/b", monkeypatch)
    read = Mock(wraps=disruption.find_controller)
    monkeypatch.setattr(disruption, "find_controller", read)
    w.put(PODS, meta("one-more", labels={"app": "x"}))
    w.plan("disruption", "n/b")
    assert read.call_count == 1


def test_a_key_queue_stays_in_order_and_small():
    rng, queue, model = random.Random(1), KeyQueue(), {}
    for turn in range(2000):
        name = str(rng.randrange(20))
        if rng.random() < 0.3:
            queue.discard(name)
            model.pop(name, None)
        else:
            model[name] = rng.randrange(5)
            queue.put(name, model[name])
        assert len(queue._heap) < 110
        if turn % 200 < 20:
            assert queue.first(5) == sorted(model, key=lambda name: (model[name], name))[:5]
