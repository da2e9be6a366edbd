"""Goal: a device's NoExecute taint evicts exactly the pods that no longer tolerate it, and a rule reports that."""

from datetime import timedelta

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import DEVICE_TAINT_RULES, PODS, RESOURCE_CLAIMS, RESOURCE_SLICES
from knarr.controllers.devices._taints import Slice
from knarr.controllers.devices.device_taint_eviction import CONTROLLER
from knarr.kits.text.timestamps import format_time

from tests.peers.differential.devices import claim, resource_slice, rule
from tests.unit.controllers.devices.device_world import NAMED, allocated, pod, run_pod, run_pod_with_extended_resource
from tests.unit.controllers.support import START, World

TAINT = {"key": "broken", "value": "fan", "effect": "NoExecute", "timeAdded": format_time(START)}
TAINTED = {"taints": [TAINT]}
FOREVER = {"operator": "Exists", "effect": "NoExecute"}
A_MINUTE = FOREVER | {"tolerationSeconds": 60}


@pytest.fixture
def w() -> World:
    return World(CONTROLLER)


def is_evicted(w: World) -> bool:
    w.settle()
    return "deletionTimestamp" in w.of(PODS)[0]["metadata"]


@pytest.mark.parametrize(
    ("item", "evicts"),
    [
        (resource_slice(TAINTED, {}), True),
        (resource_slice({}, TAINTED), False),
        (resource_slice(TAINTED, driver="other"), False),
        (resource_slice({"taints": [TAINT | {"effect": "NoSchedule"}]}, TAINTED), False),
        (rule(taint=TAINT, deviceSelector={}), True),
        (rule(taint=TAINT, deviceSelector={"driver": "a.b", "pool": "p", "device": "d0"}), True),
        (rule(taint=TAINT, deviceSelector={"driver": "other", "pool": "p"}), False),
        (rule(taint=TAINT), False),
        (rule(taint=TAINT | {"effect": "None"}, deviceSelector={}), False),
    ],
)
@pytest.mark.parametrize("start", [run_pod, run_pod_with_extended_resource])
def test_only_a_no_execute_taint_of_its_own_device_evicts_a_pod(w: World, start, item: Object, evicts: bool) -> None:
    start(w)
    w.put(RESOURCE_SLICES if item["kind"] == "ResourceSlice" else DEVICE_TAINT_RULES, item)
    assert is_evicted(w) == evicts


@pytest.mark.parametrize(
    ("tolerations", "evicts"),
    [
        ([FOREVER], False),
        ([FOREVER | {"key": "other"}], True),
        ([FOREVER | {"operator": "Equal", "key": "broken", "value": "fan"}], False),
        ([FOREVER | {"operator": "Equal", "key": "broken"}], True),
        ([{"operator": "Exists"}], True),
        ([A_MINUTE, FOREVER | {"tolerationSeconds": -1}], True),
        ([FOREVER | {"tolerationSeconds": 0}, FOREVER], False),
        ([FOREVER | {"tolerationSeconds": 2**63 - 1}], False),
    ],
)
def test_a_matching_toleration_prevents_the_eviction(w: World, tolerations: list[Object], evicts: bool) -> None:
    w.put(RESOURCE_SLICES, resource_slice(TAINTED))
    run_pod(w, tolerations=tolerations)
    assert is_evicted(w) == evicts


def test_the_tolerated_time_counts_from_the_taint(w: World) -> None:
    w.put(RESOURCE_SLICES, resource_slice(TAINTED))
    run_pod(w, tolerations=[A_MINUTE])
    w.now = START + timedelta(seconds=40)
    assert w.step(CONTROLLER.name, "default/web").requeue_after == 20
    w.now += timedelta(seconds=20)
    w.step(CONTROLLER.name, "default/web")
    assert is_evicted(w)


def test_a_newer_generation_of_the_pool_cancels_the_eviction(w: World) -> None:
    w.put(RESOURCE_SLICES, resource_slice(TAINTED))
    run_pod(w, tolerations=[A_MINUTE])
    w.put(RESOURCE_SLICES, resource_slice({}, pool={"name": "p", "generation": 1}) | {"metadata": {"name": "newer"}})
    w.settle()
    assert w.events == [("DeviceTaintManagerEviction", "Cancelling deletion")]


def test_deleting_the_rule_cancels_the_eviction(w: World) -> None:
    stored = w.put(DEVICE_TAINT_RULES, rule(taint=TAINT, deviceSelector={}))
    run_pod(w, tolerations=[A_MINUTE])
    w.end(stored, DEVICE_TAINT_RULES)
    w.settle()
    assert w.events == [("DeviceTaintManagerEviction", "Cancelling deletion")]


def test_a_pod_is_evicted_only_once_it_has_its_reservation(w: World) -> None:
    w.put(RESOURCE_SLICES, resource_slice(TAINTED))
    stored = w.put(PODS, pod(NAMED, nodeName="n1"))
    w.put(RESOURCE_CLAIMS, allocated(claim()))
    assert not is_evicted(w)
    w.put(RESOURCE_CLAIMS, allocated(claim(), stored))
    assert is_evicted(w)


@pytest.mark.parametrize(
    ("effect", "status", "message"),
    [
        ("NoExecute", "True", "1 pod needs to be evicted in 1 namespace."),
        ("NoSchedule", "False", "Eviction only happens for the NoExecute effect."),
        ("None", "False", "2 published devices selected. 1 allocated device selected. 1 pod would be evicted in 1 "),
    ],
)
def test_a_rule_reports_what_it_does(w: World, effect: str, status: str, message: str) -> None:
    w.put(RESOURCE_SLICES, resource_slice({}, {}))
    run_pod(w, tolerations=[A_MINUTE])
    w.put(DEVICE_TAINT_RULES, rule(taint=TAINT | {"effect": effect}, deviceSelector={}))
    w.settle()
    (condition,) = w.of(DEVICE_TAINT_RULES)[0]["status"]["conditions"]
    assert condition["status"] == status
    assert condition["message"].startswith(message)
    w.now += timedelta(seconds=20)
    assert not w.plan(CONTROLLER.name, "/devices").writes


def test_without_taints_nothing_is_reconciled_and_no_attribute_is_cached(w: World) -> None:
    w.put(RESOURCE_SLICES, resource_slice({"attributes": {"serial": {"int": 1}}}))
    w.put(RESOURCE_CLAIMS, allocated(claim(), w.put(PODS, pod(NAMED, nodeName="n1"))))
    assert not w.told()
    assert w.views[CONTROLLER.name][Slice].all()[0].devices == [{"name": "d0"}]
