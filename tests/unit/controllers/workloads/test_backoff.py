"""Goal: a node that rejects every pod gets ever fewer of them, and a single failure is repaired at once."""

from datetime import timedelta
from itertools import pairwise

import pytest
from knarr.client.resources import DAEMON_SETS, NODES, PODS, REPLICA_SETS, REPLICATION_CONTROLLERS, STATEFUL_SETS
from knarr.controllers.workloads import daemonset, replicaset, replicationcontroller, statefulset

from tests.unit.controllers.support import World

LABELS = {"app": "a"}
SELECTOR = {"selector": {"matchLabels": LABELS}}
SETS = {
    "replicaset": (replicaset, REPLICA_SETS, SELECTOR),
    "replicationcontroller": (replicationcontroller, REPLICATION_CONTROLLERS, {"selector": LABELS}),
    "ordered": (statefulset, STATEFUL_SETS, SELECTOR | {"podManagementPolicy": "OrderedReady"}),
    "parallel": (statefulset, STATEFUL_SETS, SELECTOR | {"podManagementPolicy": "Parallel"}),
    "daemonset": (daemonset, DAEMON_SETS, SELECTOR),
}


class Set:
    def __init__(self, module, resource, spec):
        self.world, self.resource, self.name = World(module.CONTROLLER), resource, module.CONTROLLER.name
        template = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "image": "a"}]}}
        self.world.put(NODES, {"metadata": {"name": "n"}})
        body = {"metadata": {"name": "s", "namespace": "n"}, "spec": spec | {"replicas": 1, "template": template}}
        self.world.put(resource, body)
        self.world.settle()

    def active(self):
        return [pod for pod in self.world.of(PODS) if pod.get("status", {}).get("phase") != "Failed"]

    def reject(self):
        self.world.put(PODS, self.active()[0] | {"status": {"phase": "Failed", "reason": "OutOfcpu"}})
        self.world.settle()

    def seconds_until_replaced(self):
        """Reject a pod, and follow the controller's own requeues."""
        began = self.world.now
        self.reject()
        while not self.active():
            self.world.now += timedelta(seconds=self.world.step(self.name, "n/s").requeue_after)
            self.world.step(self.name, "n/s")
            self.world.settle()
        return round((self.world.now - began).total_seconds())


@pytest.fixture(params=SETS)
def workload(request):
    return Set(*SETS[request.param])


def test_the_delay_doubles_up_to_five_minutes(workload):
    delays = [workload.seconds_until_replaced() for _ in range(12)]
    assert delays[:2] == [0, 1] and all(later == min(2 * delay, 300) for delay, later in pairwise(delays[1:]))


@pytest.mark.parametrize("workload", sorted(SETS.keys() - {"daemonset"}), indirect=True)
def test_a_ready_replacement_ends_the_delay(workload):
    assert [workload.seconds_until_replaced() for _ in range(3)] == [0, 1, 2]
    (pod,) = workload.active()
    workload.world.put(
        PODS, pod | {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    )
    workload.world.settle()
    assert workload.seconds_until_replaced() == 0


def test_a_changed_spec_is_tried_at_once(workload):
    assert [workload.seconds_until_replaced() for _ in range(3)] == [0, 1, 2]
    workload.reject()
    assert not workload.active()
    (stored,) = workload.world.of(workload.resource)
    workload.world.put(workload.resource, stored | {"spec": stored["spec"] | {"minReadySeconds": 1}})
    workload.world.settle()
    assert workload.active()
