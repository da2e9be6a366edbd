"""Goal: one pod's change costs a large Service little, and its kept state decides like a full reconcile. Method: counts
of computed endpoints and of writes; random changes, after which the objects are compared with those of a new world."""

import random
from datetime import timedelta
from unittest.mock import Mock

import pytest
from knarr.client.resources import ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES
from knarr.controllers.runtime import kept
from knarr.controllers.runtime.plan import Postponement
from knarr.controllers.services import _slice_group, _zone_changes, endpoints, endpointslice

from tests.unit.controllers.services.test_endpoints import endpoints_world, service, settle
from tests.unit.controllers.support import World
from tests.unit.controllers.views import pod

ADDRESSES_MAX = 12


def numbered_pod(number, ready="True", spec=None, **metadata):
    return pod(f"p{number:04}", f"10.0.{number // 250}.{number % 250 + 1}", ready, spec, **metadata)


def large_world(count):
    w = endpoints_world()
    w.put(SERVICES, service())
    for number in range(count):
        w.put(PODS, numbered_pod(number))
    settle(w)
    return w


def listed(w):
    subsets = w.of(ENDPOINTS)[0]["subsets"]
    fields = ("addresses", "notReadyAddresses")
    return {
        each["targetRef"]["name"]: (field, subset.get("ports"), each)
        for subset in subsets
        for field in fields
        for each in subset.get(field, ())
    }


def spy(monkeypatch, module, name):
    mock = Mock(wraps=getattr(module, name))
    monkeypatch.setattr(module, name, mock)
    return mock


@pytest.mark.parametrize("count", [100, 1200])
def test_one_pod_costs_one_endpoint_and_one_slice(count, monkeypatch):
    w = large_world(count)
    built = [spy(monkeypatch, endpointslice, "_build_endpoint"), spy(monkeypatch, endpoints, "_build_address")]
    rendered = spy(monkeypatch, _slice_group, "target_ref")
    w.put(PODS, numbered_pod(7, "False"))
    assert settle(w) == 2, "one slice, and the Endpoints"
    assert [each.call_count for each in built] == [1, 1]
    assert rendered.call_count == 3 * 100, "the slice is compared, written, and compared again"


def test_pods_beyond_the_limit_of_endpoints_cause_no_write(monkeypatch):
    monkeypatch.setattr(endpoints, "_ADDRESSES_MAX", 70)
    w = large_world(80)
    before, built = w.of(ENDPOINTS), spy(monkeypatch, endpoints, "_build_subsets")
    w.put(PODS, pod("first-by-name", "10.9.0.1"))
    w.put(PODS, numbered_pod(75, "False"))
    w.remove(PODS, "n", "p0076")
    settle(w)
    assert built.call_count == 0
    w.views["endpoint"].memory.clear()
    w.look_again("endpoint", "n/s")
    settle(w)
    assert w.of(ENDPOINTS) == before, "a new leader keeps the choice too"


@pytest.mark.parametrize("controller", ["endpointslice", "endpoint"])
def test_a_large_service_pauses_after_a_write_and_reads_nothing_meanwhile(controller, monkeypatch):
    w = large_world(100)
    w.put(PODS, numbered_pod(1, "False"))
    assert len(w.step(controller, "n/s").writes) == 1
    w.put(PODS, numbered_pod(2, "False"))
    with monkeypatch.context() as patch:
        patch.delattr(endpoints.ServicePods, "changes")
        plan = w.step(controller, "n/s")
    assert plan == Postponement(requeue_after=pytest.approx(0.05, abs=0.01))
    w.now -= timedelta(hours=1)
    assert len(w.step(controller, "n/s").writes) == 1, "a clock that is set back does not prolong the pause"


def test_services_that_select_the_same_pods_drop_their_own_states_first():
    w = World(endpoints.CONTROLLER)
    for namespace, count in (("other", 1), ("tenant", 9)):
        for number in range(kept.KEPT_PODS_MIN):
            w.put(PODS, numbered_pod(number, namespace=namespace))
        for number in range(count):
            w.put(SERVICES, service() | {"metadata": {"namespace": namespace, "name": f"s{number}"}})
        settle(w)
    states = w.views["endpoint"].memory["kept"]
    assert "other/s0" in states.by_key and len(states.by_key) == 6
    for each in w.of(SERVICES):
        w.remove(SERVICES, each["metadata"]["namespace"], each["metadata"]["name"])
    settle(w)
    assert (states.by_key, states.pods) == ({}, 0)


def change_pod(w, rng):
    number = rng.randrange(30)
    key = (PODS, "n", f"p{number:04}")
    if key in w.objects and rng.random() < 0.25:
        w.remove(*key)
        return
    container = {"name": "c", "ports": [{"name": rng.choice(["http"] * 9 + ["x"]), "containerPort": 80 + number % 2}]}
    made = numbered_pod(number, rng.choice(["True", "True", "False"]), {"nodeName": f"n{number % 4}"})
    made["spec"]["containers"] = [container]
    made["status"]["podIPs"] += [{"ip": f"fd00::{number + 1}"}] * rng.randrange(2)
    oddity = rng.randrange(12)
    made["metadata"] |= {0: {"labels": {}}, 1: {"deletionTimestamp": "2026-01-01T00:00:00Z"}}.get(oddity, {})
    made["status"] |= {2: {"phase": "Failed"}, 3: {"podIPs": []}}.get(oddity, {})
    w.put(PODS, made)


def change_node(w, rng):
    name, zone = f"n{rng.randrange(4)}", rng.choice(["a", "b", "a", "b", None])
    labels = {"topology.kubernetes.io/zone": zone} if zone else {}
    status = {"allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": "True"}]}
    w.put(NODES, {"metadata": {"name": name, "labels": labels}, "status": status})
    if rng.random() < 0.2:
        w.remove(NODES, "", name)
    w.look_again("endpointslice", "n/s")


def change_service(w, rng):
    made = service(
        ipFamilies=rng.choice([["IPv4"], ["IPv6", "IPv4"]]),
        publishNotReadyAddresses=rng.random() < 0.3,
        trafficDistribution=rng.choice([None, "PreferSameNode"]),
    )
    made["metadata"]["annotations"] = {"service.kubernetes.io/topology-mode": rng.choice(["Auto", "", ""])}
    w.put(SERVICES, made)


def edit_result(w, rng):
    """Somebody else deletes, copies or changes a slice, or empties the Endpoints."""
    if not w.of(ENDPOINT_SLICES) or not w.of(ENDPOINTS):
        return
    one, other = rng.choices(w.of(ENDPOINT_SLICES), k=2)
    match rng.randrange(5):
        case 0:
            w.remove(ENDPOINT_SLICES, "n", one["metadata"]["name"])
        case 1:
            metadata = {"namespace": "n", "name": f"copy-{w.revision}", "labels": one["metadata"]["labels"]}
            w.put(ENDPOINT_SLICES, one | {"metadata": metadata})
        case 2:
            w.put(ENDPOINT_SLICES, one | {"endpoints": one["endpoints"][1:] + other["endpoints"][:2]})
        case 3:
            w.put(ENDPOINT_SLICES, one | {"ports": other["ports"]})
        case 4:
            w.put(ENDPOINTS, w.of(ENDPOINTS)[0] | {"subsets": []})


def slice_contents(w):
    return sorted(
        repr((made["addressType"], made["ports"], each))
        for made in w.of(ENDPOINT_SLICES)
        for each in made["endpoints"] or [None]
    )


@pytest.mark.parametrize("seed", range(8))
def test_kept_states_give_the_endpoints_of_a_full_reconcile(seed, monkeypatch):
    monkeypatch.setattr(kept, "KEPT_PODS_MIN", 0)
    monkeypatch.setattr(endpointslice, "KEPT_PODS_MIN", 0)
    monkeypatch.setattr(_slice_group, "_ENDPOINTS_MAX", 4)
    monkeypatch.setattr(_zone_changes, "_CHANGES_MAX", 2)
    rng, w = random.Random(seed), endpoints_world()
    w.put(SERVICES, service())
    for _ in range(25):
        with monkeypatch.context() as patch:
            patch.setattr(endpoints, "_ADDRESSES_MAX", ADDRESSES_MAX)
            for change in rng.choices([change_pod, change_node, edit_result, change_service], [30, 5, 4, 1], k=6):
                change(w, rng)
                w.now += timedelta(seconds=rng.randrange(2))
                w.step(rng.choice(list(w.controllers)), "n/s", fails=lambda: rng.random() < 0.3)
            w.look_again("endpoint", "n/s")
            w.look_again("endpointslice", "n/s")
            settle(w)
        full = World(endpoints.CONTROLLER, endpointslice.CONTROLLER)
        for resource in (NODES, PODS, SERVICES):
            for each in w.of(resource):
                full.put(resource, each)
        settle(full)
        assert slice_contents(w) == slice_contents(full)
        ours, every = listed(w), listed(full)
        assert ours == {name: every[name] for name in ours}
        assert len(ours) == min(len(every), ADDRESSES_MAX)
        ready = [sum(field == "addresses" for field, *_ in each.values()) for each in (ours, every)]
        assert ready[0] == min(ready[1], ADDRESSES_MAX)
        annotations = w.of(ENDPOINTS)[0]["metadata"]["annotations"]
        assert ("endpoints.kubernetes.io/over-capacity" in annotations) == (len(every) > ADDRESSES_MAX)
