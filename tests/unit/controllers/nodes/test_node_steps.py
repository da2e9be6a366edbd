"""Goal: each condition of the controllers for nodes, budgets and load balancers decides what it should. Method: objects
that need no write, of which each case changes a few fields."""

from datetime import timedelta

import pytest
from knarr.client.errors import ConnectionFailed, Forbidden
from knarr.controllers.nodes import disruption, node_lifecycle, pod_garbage_collector, taint_eviction
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.services import service_lb
from knarr.controllers.services._other_balancers import unless_replaced
from knarr.kits.text.timestamps import format_time
from knarr.network.balancer_status import CONFLICT_CONDITION, new_record
from knarr.settings.declarations import Settings

from tests.unit.controllers.support import START
from tests.unit.controllers.variations import MISSING, planned, summary, varied_views

DOWN = ConnectionFailed("down")


def at(seconds):
    return START + timedelta(seconds=seconds)


def text(seconds):
    return format_time(at(seconds))


def ready(status):
    return [{"type": "Ready", "status": status}]


OBJECTS = {
    "node": {
        "kind": "Node",
        "metadata": {"name": "a", "creationTimestamp": text(0)},
        "status": {"conditions": ready("True")},
    },
    "other": {"kind": "Node", "metadata": {"name": "b"}, "status": {"conditions": ready("True")}},
    "lease": {
        "kind": "Lease",
        "metadata": {"namespace": "kube-node-lease", "name": "a"},
        "spec": {"renewTime": text(0)},
    },
    "pod": {
        "kind": "Pod",
        "metadata": {"namespace": "n", "name": "p", "labels": {"a": "b"}, "creationTimestamp": text(-500)},
        "spec": {"nodeName": "a"},
        "status": {"conditions": ready("True")},
    },
    "budget": {
        "kind": "PodDisruptionBudget",
        "metadata": {"namespace": "n", "name": "b", "generation": 1},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "minAvailable": 0},
    },
}
UNREADY, SILENT = {"node status conditions": ready("False")}, {"node status conditions": ready("Unknown")}
NOT_READY = "node.kubernetes.io/not-ready"


def tainted(*keys, effect="NoExecute"):
    return {"node spec taints": [{"key": key, "effect": effect} for key in keys]}


@pytest.mark.parametrize(
    ("changes", "is_woken", "expected", "seconds"),
    [
        ({}, False, "", None),
        ({"node": None}, False, "", None),
        ({"lease": None}, False, "later", 30),
        ({"node status": None}, True, "later", 30),
        ({"node status": None, "lease": None, "node metadata creationTimestamp": text(-50)}, True, "later", 10.1),
        ({"node status": None, "lease": None, "node metadata creationTimestamp": None}, True, "later", 30),
        ({"node status": None, "node metadata creationTimestamp": text(-99)}, True, "later", 30),
        (
            {"node status": None, "lease": None, "node metadata creationTimestamp": text(-99)},
            True,
            "conditions later",
            5,
        ),
        ({"node status": None} | tainted(NOT_READY, effect="NoSchedule"), True, "later", 30),
        ({"node status": None} | tainted("node.kubernetes.io/unreachable"), True, "taints later", 30),
        ({"node metadata creationTimestamp": None}, False, "", None),
        ({"node metadata labels": {"kubernetes.io/os": "linux"}}, True, "labels later", 30),
        ({"node metadata labels": {"beta.kubernetes.io/os": "linux"}}, False, "", None),
        ({"node spec unschedulable": True}, True, "taints later", 30),
        (tainted("other"), False, "", None),
        (UNREADY, True, "taints later", 5),
        (SILENT, True, "taints conditions later", 5),
        (SILENT | {"pod status": None}, True, "taints later", 5),
    ],
)
def test_the_first_check_of_a_node(changes, is_woken, expected, seconds):
    views = varied_views(node_lifecycle.CONTROLLER, OBJECTS, changes)
    assert node_lifecycle._may_need_write(views, "/a") is is_woken
    plan = planned(node_lifecycle.CONTROLLER, views, "/a")
    assert (summary(plan), plan.requeue_after) == (expected, seconds)
    assert node_lifecycle._may_need_write(views, "/a") is bool(seconds)


@pytest.mark.parametrize(("response", "is_marked"), [(MISSING, True), (DOWN, False), ({"spec": {}}, False)])
def test_a_node_without_a_lease_is_silent_only_if_the_server_has_none_either(response, is_marked):
    views = varied_views(node_lifecycle.CONTROLLER, OBJECTS, {"lease": None})
    plans = [planned(node_lifecycle.CONTROLLER, views, "/a", response, at(seconds)) for seconds in (0, 51)]
    assert [bool(plan.writes) for plan in plans] == [False, is_marked]


@pytest.mark.parametrize(("response", "is_outage"), [(MISSING, False), ({}, False), (DOWN, True)])
def test_a_silent_node_gets_more_time_after_an_outage(response, is_outage):
    views = varied_views(node_lifecycle.CONTROLLER, OBJECTS, {"lease": None})
    planned(node_lifecycle.CONTROLLER, views, "/a")
    assert planned(node_lifecycle.CONTROLLER, views, "/", response, at(50)).keys == ["/b"]
    plan = planned(node_lifecycle.CONTROLLER, views, "/a", MISSING, at(51))
    assert (len(plan.writes), len(plan.report)) == ((0, 1) if is_outage else (1, 0))


PATIENT = {"pod spec tolerations": [{"operator": "Exists", "tolerationSeconds": 10}]}
MARKED = {"pod status conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"}]}
LEAVING = {"pod metadata deletionTimestamp": text(0)}
EVICT = "conditions delete"


@pytest.mark.parametrize(
    ("changes", "response", "first", "second"),
    [
        (tainted("a", effect="NoSchedule"), {}, "", ""),
        (tainted(NOT_READY), DOWN, EVICT, EVICT),
        (tainted("a") | MARKED, {}, "delete", "delete"),
        (tainted("a") | LEAVING, {}, "conditions", "conditions"),
        (tainted("a") | LEAVING | MARKED, {}, "", ""),
        (tainted("a") | {"pod spec tolerations": [{"operator": "Exists"}]}, {}, "", ""),
        *((tainted(NOT_READY) | PATIENT, each, "later", EVICT) for each in ({}, MISSING, Forbidden(403, "", ""))),
        (tainted(NOT_READY) | PATIENT, DOWN, "later", "later"),
        (tainted(NOT_READY, "a") | PATIENT, DOWN, "later", EVICT),
    ],
)
def test_when_a_pod_leaves_a_tainted_node(changes, response, first, second):
    views = varied_views(taint_eviction.CONTROLLER, OBJECTS, changes)
    plans = [planned(taint_eviction.CONTROLLER, views, "/a", response, at(seconds)) for seconds in (0, 10)]
    assert [summary(plan) for plan in plans] == [first, second]


OUT_OF_SERVICE = tainted("a", "node.kubernetes.io/out-of-service")
REMOVE = "phase,observedGeneration delete later"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        (LEAVING, "later"),
        (LEAVING | {"pod spec": None}, REMOVE),
        (LEAVING | {"pod spec": None, "pod status phase": "Failed"}, "delete later"),
        (LEAVING | {"node": None}, "later"),
        (LEAVING | UNREADY, "later"),
        (LEAVING | OUT_OF_SERVICE, "later"),
        (LEAVING | OUT_OF_SERVICE | UNREADY, REMOVE),
        (OUT_OF_SERVICE | UNREADY, "later"),
    ],
)
def test_only_a_deleted_pod_without_a_working_node_is_removed_at_once(changes, expected):
    views = varied_views(pod_garbage_collector.CONTROLLER, OBJECTS, changes)
    assert summary(planned(pod_garbage_collector.CONTROLLER, views, "/all")) == expected


@pytest.mark.parametrize(
    ("changes", "listed", "remembered", "healthy", "events", "seconds"),
    [
        ({}, None, None, 1, [], None),
        ({"pod": None}, None, None, 0, ["NoPods"], None),
        ({"pod status": None}, None, None, 0, [], None),
        (LEAVING, -20, None, 0, [], None),
        ({}, -20, None, 0, [], 100.01),
        ({}, -200, None, 1, ["NotDeleted"], None),
        ({}, None, -20, 0, [], 100.01),
        ({}, None, -200, 1, [], None),
        ({}, -10, -20, 0, [], 110.01),
        ({"pod metadata creationTimestamp": text(-5)}, None, -5, 1, [], None),
        ({"pod metadata creationTimestamp": text(-5)}, -5, None, 0, [], 5.01),
        ({"pod metadata creationTimestamp": text(-20)}, -20, None, 1, [], None),
        ({"pod metadata creationTimestamp": text(-5)}, -20, None, 1, [], None),
        ({"pod metadata creationTimestamp": None}, -20, None, 0, [], 100.01),
    ],
)
def test_an_evicted_pod_is_unhealthy_for_a_while(changes, listed, remembered, healthy, events, seconds):
    status = {"budget status disruptedPods": {"p": text(listed)}} if listed else {}
    views = varied_views(disruption.CONTROLLER, OBJECTS, changes | status)
    views.memory["n/b"] = {"p": text(remembered)} if remembered else {}
    plan = planned(disruption.CONTROLLER, views, "n/b")
    assert plan.writes[0].body["status"]["currentHealthy"] == healthy
    assert ([event.reason for event in plan.events], plan.requeue_after) == (events, seconds)


SERVICE = {
    "service": {"kind": "Service", "metadata": {"namespace": "n", "name": "s"}, "spec": {"type": "LoadBalancer"}}
}
INGRESS = {"service status loadBalancer ingress": [{"ip": "10.0.0.1", "ports": [{"port": 80}]}]}
OWN = INGRESS | {"service status conditions": [new_record([], [], ["10.0.0.1"], START)]}
CONFLICT = {"service status conditions": [{"type": CONFLICT_CONDITION, "lastTransitionTime": text(-100)}]}
OFF = {"host": Settings(disable=("load-balancer",))}


@pytest.mark.parametrize(
    ("changes", "settings", "attempts", "expected"),
    [
        ({}, {}, [], "update"),
        ({"service": None}, {}, [], "update"),
        ({"service": None}, OFF, [], ""),
        ({}, OFF, [], ""),
        (OWN, OFF, [], "loadBalancer,conditions"),
        (OWN | {"service status loadBalancer": None}, OFF, [], "loadBalancer,conditions"),
        (OWN | {"service spec type": "NodePort"}, OFF, [], ""),
        (OWN | {"service spec loadBalancerClass": "other"}, OFF, [], ""),
        (CONFLICT, {}, [], "later"),
        (CONFLICT, OFF, [], "conditions"),
        (CONFLICT | INGRESS, {}, [], "conditions"),
        (CONFLICT | {"service spec type": "NodePort"}, {}, [], "conditions"),
        ({}, {}, [-1, -2, -3], "conditions"),
        ({}, {}, [-1, -2, -300], "update"),
        ({}, OFF, [-1, -2, -3], ""),
        (OWN, {}, [-1, -2, -3], "update"),
    ],
)
def test_when_the_built_in_load_balancer_acts(changes, settings, attempts, expected):
    views = varied_views(service_lb.CONTROLLER, SERVICE, changes, settings)
    views.memory["attempts"] = {"n/s": list(map(at, attempts))}
    assert summary(unless_replaced(lambda *_: Plan([Write("update", None)]), views, "n/s", START)) == expected


@pytest.mark.parametrize(
    ("changes", "addresses", "error", "attempts"),
    [
        ({}, [{}], None, [at(-1), START]),
        ({}, [{}], DOWN, [at(-1)]),
        ({}, None, None, [at(-1)]),
        (OWN, None, None, []),
        (CONFLICT, None, None, None),
        ({"service": None}, None, None, None),
    ],
)
def test_only_addresses_that_were_given_again_count_as_attempts(changes, addresses, error, attempts):
    views, results = varied_views(service_lb.CONTROLLER, SERVICE, changes), []
    views.memory["attempts"] = {"n/s": [at(-1)]}
    status = Write("patch", None, body={"status": {"loadBalancer": {"ingress": addresses}}}, subresource="status")
    balanced = Plan([Write("update", None), status], executed=results.append)
    unless_replaced(lambda *_: balanced, views, "n/s", START)
    balanced.executed(error)
    assert (views.memory["attempts"].get("n/s"), results) == (attempts, [error])


def test_a_deleted_budget_is_forgotten():
    views = varied_views(disruption.CONTROLLER, OBJECTS, {"budget": None})
    views.memory["n/b"] = {"p": text(0)}
    assert (planned(disruption.CONTROLLER, views, "n/b"), views.memory) == (Plan(), {})
