"""The smaller controllers: the expected plan for a given view, and a check that no further plan follows from its
result."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any
from unittest.mock import Mock

import pytest
from knarr._core import Ownership, View
from knarr.client.errors import ApiError
from knarr.client.protocol import Resource
from knarr.client.resources import (
    CLUSTER_ROLES,
    CONFIG_MAPS,
    ENDPOINT_SLICES,
    ENDPOINTS,
    LEASES,
    NAMESPACES,
    NODES,
    PODS,
    REPLICA_SETS,
    SERVICE_ACCOUNTS,
    SERVICES,
)
from knarr.controllers import (
    clusterrole_aggregation,
    endpoints,
    endpointslice,
    endpointslice_mirroring,
    garbage_collector,
    namespace,
    node_lifecycle,
    pod_garbage_collector,
    root_ca,
    serviceaccount,
)
from knarr.controllers.runtime.declare import META_PATHS, Catalog, Meta, Views
from knarr.controllers.runtime.plan import Plan

from tests.unit.controllers.support import World


def meta(name: str, space: str = "n", **more: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": space, **more}}


def test_each_namespace_gets_its_account_and_root_ca_again_and_again() -> None:
    w = World(serviceaccount.CONTROLLER, root_ca.CONTROLLER, settings={"root_ca": "PEM"})
    w.put(NAMESPACES, {"metadata": {"name": "n"}, "status": {"phase": "Active"}})
    w.put(NAMESPACES, {"metadata": {"name": "ending"}, "status": {"phase": "Terminating"}})
    assert w.settle() == 2
    assert [sa["metadata"]["namespace"] for sa in w.of(SERVICE_ACCOUNTS)] == ["n"]
    assert w.of(CONFIG_MAPS)[0]["data"] == {"ca.crt": "PEM"}
    w.remove(SERVICE_ACCOUNTS, "n", "default")
    w.put(CONFIG_MAPS, w.of(CONFIG_MAPS)[0] | {"data": {"ca.crt": "forged"}})
    assert w.settle() == 2
    assert w.of(SERVICE_ACCOUNTS) and w.of(CONFIG_MAPS)[0]["data"] == {"ca.crt": "PEM"}


def test_an_aggregated_role_follows_those_it_selects() -> None:
    w = World(clusterrole_aggregation.CONTROLLER)
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
    selectors = [{"matchLabels": {"to": "view"}}]
    w.put(CLUSTER_ROLES, {"metadata": {"name": "view"}, "aggregationRule": {"clusterRoleSelectors": selectors}})
    w.settle()
    w.put(CLUSTER_ROLES, {"metadata": {"name": "part", "labels": {"to": "view"}}, "rules": [rule]})
    assert w.settle() == 1
    assert w.of(CLUSTER_ROLES)[0]["rules"] == [rule]


def service(**spec: Any) -> dict[str, Any]:
    ports = [{"name": "web", "port": 80, "targetPort": "http"}]
    given = {"selector": {"app": "x"}, "ports": ports, "ipFamilies": ["IPv4"], "clusterIP": "10.96.0.5"}
    return meta("s", labels={"l": "1"}) | {"spec": given | spec}


def pod(name: str, ip: str, ready: str = "True", spec: dict[str, Any] | None = None, **more: Any) -> dict[str, Any]:
    container = {"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}
    status = {
        "phase": "Running",
        "podIPs": [{"ip": i} for i in ip.split()],
        "conditions": [{"type": "Ready", "status": ready}],
    }
    return meta(name, labels={"app": "x"}, **more) | {
        "spec": {"nodeName": "n1", "containers": [container]} | (spec or {}),
        "status": status,
    }


def endpoints_world() -> World:
    w = World(endpoints.CONTROLLER, endpointslice.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1", "labels": {"topology.kubernetes.io/zone": "z"}}})
    return w


def test_endpoints_say_who_is_ready_serving_and_terminating() -> None:
    w = endpoints_world()
    w.put(SERVICES, service())
    w.put(PODS, pod("a", "10.0.0.1"))
    w.put(PODS, pod("b", "10.0.0.2", "False"))
    w.put(PODS, pod("c", "10.0.0.3", deletionTimestamp="2026-01-01T00:00:00Z"))
    w.settle()
    (made,) = w.of(ENDPOINT_SLICES)
    assert made["addressType"] == "IPv4"
    assert made["ports"] == [{"name": "web", "protocol": "TCP", "port": 8080}]
    assert made["metadata"]["labels"] == {
        "l": "1",
        "kubernetes.io/service-name": "s",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }
    told = {e["targetRef"]["name"]: tuple(e["conditions"].values()) for e in made["endpoints"]}
    assert told == {"a": (True, True, False), "b": (False, False, False), "c": (False, True, True)}
    assert {e["zone"] for e in made["endpoints"]} == {"z"}
    (old,) = w.of(ENDPOINTS)
    (subset,) = old["subsets"]
    assert [a["ip"] for a in subset["addresses"]] == ["10.0.0.1"]
    assert [a["ip"] for a in subset["notReadyAddresses"]] == ["10.0.0.2"]
    for controller in ("endpoint", "endpointslice"):
        assert w.plan(controller, "n/s").writes == []


def test_endpoints_that_somebody_keeps_are_mirrored_for_a_service_without_selector() -> None:
    """Slices follow them in place; they go with the Endpoints, and when the Service selects pods itself."""
    w = World(endpointslice_mirroring.CONTROLLER)
    ports = [{"name": "web", "port": 80, "protocol": "TCP"}]
    by_hand = meta("s", labels={"l": "1"}, annotations={"kubectl.kubernetes.io/last-applied-configuration": "{}"})
    subset = {"addresses": [{"ip": "192.0.2.1", "hostname": "h"}], "notReadyAddresses": [{"ip": "2001:db8::1"}]}
    w.put(ENDPOINTS, by_hand | {"subsets": [subset | {"ports": ports}]})
    assert w.settle() == 0, "nobody may use them yet"
    w.put(SERVICES, service(selector=None))
    assert w.settle() == 2
    v4, v6 = sorted(w.of(ENDPOINT_SLICES), key=lambda made: str(made["addressType"]))
    assert v4["endpoints"] == [{"addresses": ["192.0.2.1"], "conditions": {"ready": True}, "hostname": "h"}]
    assert v6["endpoints"] == [{"addresses": ["2001:db8::1"], "conditions": {"ready": False}}]
    assert v4["ports"] == ports and "annotations" not in v4["metadata"]
    assert v4["metadata"]["labels"] == {
        "l": "1",
        "kubernetes.io/service-name": "s",
        "endpointslice.kubernetes.io/managed-by": "endpointslicemirroring-controller.k8s.io",
    }
    changed = [{"name": "web", "port": 81, "protocol": "TCP"}]
    w.put(ENDPOINTS, by_hand | {"subsets": [{"addresses": [{"ip": "192.0.2.2"}], "ports": changed}]})
    assert w.settle() == 2, "one follows, the other goes"
    (only,) = w.of(ENDPOINT_SLICES)
    assert (only["metadata"]["name"], only["ports"]) == (v4["metadata"]["name"], changed)
    assert only["endpoints"][0]["addresses"] == ["192.0.2.2"]
    w.put(SERVICES, service())
    w.settle()
    assert w.of(ENDPOINT_SLICES) == []
    w.put(SERVICES, service(selector=None))
    w.settle()
    w.remove(ENDPOINTS, "n", "s")
    w.settle()
    assert w.of(ENDPOINT_SLICES) == []


def test_what_has_slices_already_or_is_no_endpoints_at_heart_is_not_mirrored() -> None:
    w = World(endpointslice_mirroring.CONTROLLER)
    w.put(SERVICES, service(selector=None))
    subsets = {"subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]}
    w.put(ENDPOINTS, meta("s", labels={"endpointslice.kubernetes.io/skip-mirror": "true"}) | subsets)
    w.put(ENDPOINTS, meta("e", annotations={"control-plane.alpha.kubernetes.io/leader": "{}"}) | subsets)
    assert w.settle() == 0
    many = [{"ip": f"192.0.{n // 250}.{n % 250}"} for n in range(1001)]
    w.put(ENDPOINTS, meta("s") | {"subsets": [{"addresses": many}]})
    w.settle()
    assert len(w.of(ENDPOINT_SLICES)[0]["endpoints"]) == 1000
    assert [reason for reason, _ in w.events] == ["TooManyAddressesToMirror"]


def test_a_large_cluster_hears_of_many_changes_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpointslice, "_GATHERED_FROM", 2)
    monkeypatch.setattr(endpointslice, "_NODES_PER_SECOND", 0.2)
    w = World(endpointslice.CONTROLLER)
    for n in (1, 2):
        w.put(NODES, {"metadata": {"name": f"n{n}"}})
    w.put(SERVICES, service())
    assert w.settle() == 1
    for n in range(3):
        w.put(PODS, pod(f"p{n}", f"10.0.1.{n}"))
        w.now += timedelta(seconds=1)
        assert w.step("endpointslice", "n/s").requeue_after == pytest.approx(9 - n, abs=0.1)
    assert w.of(ENDPOINT_SLICES)[0]["endpoints"] == []
    w.now += timedelta(seconds=7)
    w.step("endpointslice", "n/s")
    assert len(w.of(ENDPOINT_SLICES)[0]["endpoints"]) == 3


def test_headless_services_have_host_names_and_unready_ones_if_asked() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(clusterIP="None", publishNotReadyAddresses=True))
    w.put(PODS, pod("a", "10.0.0.1", "False", {"hostname": "a-0", "subdomain": "s"}))
    w.settle()
    (made,) = w.of(ENDPOINT_SLICES)
    assert made["endpoints"][0]["hostname"] == "a-0" and made["endpoints"][0]["conditions"]["ready"] is True
    assert made["metadata"]["labels"]["service.kubernetes.io/headless"] == ""
    assert w.of(ENDPOINTS)[0]["subsets"][0]["addresses"][0]["hostname"] == "a-0"


def test_families_and_hundreds_get_slices_of_their_own() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(ipFamilies=["IPv4", "IPv6"]))
    for n in range(150):
        w.put(PODS, pod(f"p{n}", f"10.0.1.{n} fd00::{n + 1}"))
    w.settle()
    sizes = sorted((s["addressType"], len(s["endpoints"])) for s in w.of(ENDPOINT_SLICES))
    assert sizes == [("IPv4", 50), ("IPv4", 100), ("IPv6", 50), ("IPv6", 100)]
    before = {s["metadata"]["name"]: s["metadata"]["resourceVersion"] for s in w.of(ENDPOINT_SLICES)}
    w.remove(PODS, "n", "p0")
    assert w.settle() == 3, "one slice of each family, and the Endpoints"
    after = {s["metadata"]["name"]: s["metadata"]["resourceVersion"] for s in w.of(ENDPOINT_SLICES)}
    assert sum(before[name] != after[name] for name in before) == 2


def test_a_service_without_a_selector_is_left_alone() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(selector=None))
    w.put(ENDPOINTS, meta("s") | {"subsets": [{"addresses": [{"ip": "1.2.3.4"}]}]})
    assert w.settle() == 0
    w.remove(SERVICES, "n", "s")
    assert w.settle() == 0, "and what others made for it too"


def test_a_node_that_is_seldom_looked_at_is_missed_in_time() -> None:
    """It renews its Lease every 10 s for 43 s and dies: 50 s later it is Unknown, though it had only three checks."""
    w = World(node_lifecycle.CONTROLLER)
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"}
    w.put(NODES, {"metadata": {"name": "n1"}, "spec": {}, "status": {"conditions": [ready]}})

    def renew(seconds: int) -> None:
        at = f"2030-01-01T00:00:{seconds:02}.000000Z"  # by another clock
        w.put(LEASES, meta("n1", "kube-node-lease") | {"spec": {"renewTime": at}})

    def look() -> float:
        plan = w.step("node-lifecycle", "/n1")
        assert plan.writes == []
        return plan.requeue_after or 0.0

    renew(3)
    for renewed in (33, 43):
        assert look() == pytest.approx(30.0)
        w.now += timedelta(seconds=30)
        renew(renewed)
    assert look() == pytest.approx(30.0)
    w.now += timedelta(seconds=30.1)
    assert w.step("node-lifecycle", "/n1").writes


def test_pods_that_nobody_will_end_are_ended() -> None:
    w = World(pod_garbage_collector.CONTROLLER, settings={"terminated_pod_gc_threshold": 1})
    w.put(NODES, {"metadata": {"name": "n1"}})
    w.put(PODS, pod("lost", "10.0.0.1", spec={"nodeName": "gone"}))
    w.put(PODS, pod("unbound", "", spec={"nodeName": None}, deletionTimestamp="t"))
    for n in range(3):
        done = pod(f"done{n}", "")
        w.put(PODS, done | {"status": {"phase": "Succeeded"}})
    w.step("pod-garbage-collector", "/all")
    assert sorted(p["metadata"]["name"] for p in w.of(PODS)) == ["done2", "lost"]
    w.now += timedelta(seconds=41)
    plan = w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == ["done2"] and plan.requeue_after == 20.0


def catalog(ownership: Ownership | None = None, **kinds: list[dict[str, Any]]) -> Views:
    """Views whose catalog holds these objects, by plural. ownership: is joined by all of them, in this order."""
    views = Views({})
    for resource in (PODS, REPLICA_SETS, CONFIG_MAPS, NODES):
        plural, view = resource.plural, View(list(META_PATHS))
        items = [
            {"metadata": {"resourceVersion": "1", "uid": i["metadata"]["name"], **i["metadata"]}}
            for i in kinds.get(plural, [])
        ]
        view.page(json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode())
        views.catalog.entries[resource] = view.lens(Meta, META_PATHS)
        if ownership is not None:
            ownership.join(view, resource.group, resource.kind, resource.namespaced)
    views.catalog.complete = True
    return views


def owner(name: str, kind: str = "ReplicaSet", api: str = "apps/v1", **more: Any) -> dict[str, Any]:
    return {"apiVersion": api, "kind": kind, "name": name, "uid": name, **more}


def collected(views: Views, key: str) -> list[tuple[str, str, str]]:
    plan: Plan = garbage_collector.reconcile(views, key, None)  # type: ignore[arg-type]
    return [(write.verb, write.name, write.propagation or json.dumps(write.body)) for write in plan.writes]


def test_the_garbage_collector_table() -> None:
    """Each row: what is there, the uid that is the key, what is written. What is written for is told."""
    absent = ("absent", "r", "null")
    block = owner("r", blockOwnerDeletion=True)
    p = lambda *owners, **more: meta("p", ownerReferences=list(owners), **more)  # noqa: E731
    ending = {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}
    orphaning = {"deletionTimestamp": "t", "finalizers": ["orphan", "mine"]}
    kept = json.dumps({"metadata": {"ownerReferences": [owner("q")]}})
    none = json.dumps({"metadata": {"ownerReferences": None}})
    rows: list[tuple[dict[str, Any], str, list[tuple[str, str, str]]]] = [
        ({"pods": [p(owner("r"))], "replicasets": [meta("r")]}, "p", []),
        ({"pods": [p(owner("r"))]}, "p", [absent, ("delete", "p", "Background")]),
        ({"pods": [p(owner("r"))]}, "r", [("delete", "p", "Background")]),
        ({"pods": [p(owner("r"), owner("q"))], "replicasets": [meta("q")]}, "r", [("patch", "p", kept)]),
        ({"pods": [p(owner("r"))], "replicasets": [meta("r", "other")]}, "p", [absent, ("delete", "p", "Background")]),
        ({"pods": [p(owner("x", "Thing", "a/v1"))]}, "p", []),
        ({"replicasets": [meta("r", **ending)], "pods": [p(block)]}, "r", [("delete", "p", "Background")]),
        (
            {"replicasets": [meta("r", **ending)]},
            "r",
            [("patch", "r", json.dumps({"metadata": {"finalizers": []}}))],
        ),
        (
            {"replicasets": [meta("r", **orphaning)], "pods": [p(owner("r"))]},
            "r",
            [("patch", "p", none), ("patch", "r", json.dumps({"metadata": {"finalizers": ["mine"]}}))],
        ),
    ]  # fmt: skip
    for there, key, expected in rows:
        assert collected(catalog(**there), key) == expected, (there, key)
        ownership = Ownership()
        catalog(ownership, **there)
        told = {uid for number in range(4) for uid in ownership.take(number)}
        here = {item["metadata"]["name"] for items in there.values() for item in items}
        assert key in told or key not in here or not expected, (there, told)


def test_the_garbage_collector_hears_of_missing_and_dying_owners_only() -> None:
    """Pods come and go under a ReplicaSet, which at last is deleted in the foreground, and is gone."""
    ownership, pods, sets = Ownership(), View(list(META_PATHS)), View(list(META_PATHS))
    of_pods = ownership.join(pods, "", "Pod", namespaced=True)
    of_sets = ownership.join(sets, "apps", "ReplicaSet", namespaced=True)

    def happens(view: View, what: str, revision: int, item: dict[str, Any]) -> list[list[str]]:
        known = {"uid": item["metadata"]["name"], "resourceVersion": str(revision)}
        event = {"type": what, "object": {"metadata": known | item["metadata"]}}
        view.chunk(json.dumps(event).encode() + b"\n")
        return [ownership.take(of_pods), ownership.take(of_sets)]

    owned, ending = {"ownerReferences": [owner("r")]}, {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}
    assert happens(pods, "ADDED", 1, meta("early", **owned)) == [["early"], []], "its owner is not known yet"
    assert happens(sets, "ADDED", 2, meta("r")) == [[], []]
    for name in ("a", "b"):
        assert happens(pods, "ADDED", 3, meta(name, **owned)) == [[], []], "its owner lives"
    assert happens(pods, "MODIFIED", 4, meta("a", **owned, deletionTimestamp="t")) == [[], []]
    assert happens(pods, "DELETED", 5, meta("a", **owned)) == [[], []], "it owned nothing"
    assert happens(sets, "MODIFIED", 6, meta("r", **ending)) == [[], ["r"]]
    assert happens(pods, "DELETED", 7, meta("b", **owned)) == [["r"], []], "its owner waits for it"
    assert happens(sets, "DELETED", 8, meta("r", **ending)) == [[], ["r"]], "one is left"
    ownership.part(of_sets)
    assert happens(pods, "ADDED", 9, meta("late", **owned)) == [["late"], []], "nobody serves its owner's kind"


def test_owners_in_a_circle_do_not_wait_for_each_other() -> None:
    """a is deleted in the foreground; it is owned by c, c by b, b by a. Every order of looking ends with none left."""
    ending = {"deletionTimestamp": "t", "finalizers": ["foregroundDeletion"]}

    def circle(*ended: str) -> dict[str, Any]:
        by = {"a": "c", "b": "a", "c": "b"}
        refs = {name: [owner(on, "Pod", "v1", blockOwnerDeletion=True)] for name, on in by.items()}
        return {"pods": [meta(n, ownerReferences=refs[n], **(ending if n in ended else {})) for n in by]}

    assert collected(catalog(**circle("a")), "a") == [("delete", "b", "Foreground")]
    assert collected(catalog(**circle("a", "b")), "b") == [("delete", "c", "Foreground")]
    free = json.dumps({"metadata": {"ownerReferences": [owner("b", "Pod", "v1", blockOwnerDeletion=False)]}})
    assert collected(catalog(**circle("a", "b", "c")), "c") == [("patch", "c", free)]
    line = {
        "pods": [
            meta("a", **ending),
            meta("b", ownerReferences=[owner("a", "Pod", "v1", blockOwnerDeletion=True)], **ending),
        ]
    }
    assert collected(catalog(**line), "a") == [], "a line is no circle"


def test_a_namespace_ends_when_all_in_it_has_ended() -> None:
    w = World(namespace.CONTROLLER)
    events = Resource("", "v1", "events", "Event")
    w.put(
        NAMESPACES,
        {
            "metadata": {"name": "n", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"finalizers": ["kubernetes"]},
        },
    )
    views = w.views["namespace"]
    views.catalog = catalog(pods=[meta("p", finalizers=["f"])]).catalog
    plan = w.step("namespace", "/n")
    assert [(x.verb, x.resource.plural) for x in plan.writes] == [("patch", "namespaces"), ("deletecollection", "pods")]
    told = {c["type"]: (c["status"], c["message"]) for c in plan.writes[0].body["status"]["conditions"]}
    both = {"pods": [meta("p", deletionTimestamp="t")], "configmaps": [meta("c")]}
    for there, deleted in ((both, []), ({"configmaps": both["configmaps"]}, ["configmaps"])):
        views.catalog = catalog(**there).catalog
        writes = w.plan("namespace", "/n").writes
        assert [x.resource.plural for x in writes if x.verb == "deletecollection"] == deleted, "pods end first"
    assert told["NamespaceContentRemaining"] == ("True", "Some resources are remaining: pods. has 1 resource instances")
    assert told["NamespaceFinalizersRemaining"][1].endswith("finalizers remaining: f in 1 resource instances")
    views.catalog = Catalog(catalog().catalog.entries, [events], complete=False, failures=["a/v1: stale"])
    assert not any(x.subresource == "finalize" for x in w.plan("namespace", "/n").writes), "not known to be empty"
    views.catalog = Catalog(catalog().catalog.entries, [events], complete=True)
    last = [(x.verb, x.resource.plural, x.subresource) for x in w.plan("namespace", "/n").writes]
    assert last[1:] == [("deletecollection", "events", ""), ("update", "namespaces", "finalize")]


def test_a_new_namespace_is_not_emptied_in_place_of_an_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    w = World(namespace.CONTROLLER)
    w.put(
        NAMESPACES, meta("n", "", deletionTimestamp="2026-01-01T00:00:00Z") | {"spec": {"finalizers": ["kubernetes"]}}
    )
    w.views["namespace"].catalog = catalog(configmaps=[meta("c")]).catalog
    w.step("namespace", "/n")
    w.stalled.add(NAMESPACES)
    w.put(NAMESPACES, meta("n", "", uid="new"))
    monkeypatch.setattr(w, "write", sent := Mock(wraps=w.write))
    w.step("namespace", "/n")
    assert [call.args[0].verb for call in sent.call_args_list] == ["patch"]


@pytest.mark.parametrize("owners", [[meta("r")], []])
def test_a_cluster_scoped_object_with_a_namespaced_owner_is_never_collected(owners: list[dict[str, Any]]) -> None:
    views = catalog(
        nodes=[meta("n1", "", ownerReferences=[owner("gone", "Node", "v1"), owner("r")])], replicasets=owners
    )
    assert [collected(views, key) for key in ("n1", "r", "gone")] == [[], [], []]
    events = garbage_collector.reconcile(views, "n1", World().now).events
    assert [event.reason for event in events] == ["OwnerRefInvalidNamespace"]


def test_foreground_deletion_first_confirms_that_other_owners_are_gone() -> None:
    views = catalog(
        replicasets=[meta("r", deletionTimestamp="t", finalizers=["foregroundDeletion"])],
        pods=[meta("p", ownerReferences=[owner("r"), owner("unseen")])],
        configmaps=[meta("c", ownerReferences=[owner("p", "Pod", "v1", blockOwnerDeletion=True)])],
    )
    assert collected(views, "p") == [("absent", "unseen", "null"), ("delete", "p", "Foreground")]


def test_pods_stay_if_only_the_view_lacks_their_node() -> None:
    w = World(pod_garbage_collector.CONTROLLER)
    w.stalled.add(NODES)
    w.put(NODES, meta("n1", ""))
    w.put(PODS, pod("p", "10.0.0.1", spec={"nodeName": "n1"}))
    for _ in range(2):
        assert not w.step("pod-garbage-collector", "/all").writes
        w.now += timedelta(minutes=5)


@pytest.mark.parametrize(("threshold", "left"), [(0, ["a", "b"]), (1, ["a"])])
def test_evicted_pods_are_collected_first_and_none_without_a_threshold(threshold: int, left: list[str]) -> None:
    w = World(pod_garbage_collector.CONTROLLER, settings={"terminated_pod_gc_threshold": threshold})
    for name, reason in (("a", "Error"), ("b", "Evicted")):
        w.put(PODS, meta(name) | {"status": {"phase": "Failed", "reason": reason}})
    w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == left


@pytest.mark.parametrize(("ready", "left"), [("True", ["running", "deleted"]), ("Unknown", ["running"])])
def test_deleted_pods_are_removed_from_a_dead_node_that_is_out_of_service(ready: str, left: list[str]) -> None:
    w = World(pod_garbage_collector.CONTROLLER)
    spec = {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}
    w.put(NODES, meta("n1", "") | {"spec": spec, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    w.put(PODS, pod("running", "", spec={"nodeName": "n1"}))
    w.put(PODS, pod("deleted", "", spec={"nodeName": "n1"}, deletionTimestamp="t"))
    w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == left


def test_an_owner_waits_to_orphan_dependents_of_unavailable_kinds() -> None:
    views = catalog(replicasets=[meta("r", deletionTimestamp="t", finalizers=["orphan"])])
    views.catalog.complete = False
    assert collected(views, "r"), "an API without objects, such as metrics.k8s.io, is often down"
    views.catalog.unlisted = ["boats cannot be listed"]
    plan = garbage_collector.reconcile(views, "r", World().now)
    assert not plan.writes and plan.requeue_after and plan.events[0].reason == "OrphaningDelayed"


@pytest.mark.parametrize(
    ("response", "finalized"), [({"items": []}, True), ({"items": [{}]}, False), (ApiError(503, "", "down"), False)]
)
def test_a_namespace_stays_until_the_server_confirms_that_it_is_empty(
    monkeypatch: pytest.MonkeyPatch, response: Any, finalized: bool
) -> None:
    w = World(namespace.CONTROLLER)
    w.put(
        NAMESPACES, meta("n", "", deletionTimestamp="2026-01-01T00:00:00Z") | {"spec": {"finalizers": ["kubernetes"]}}
    )
    w.views["namespace"].catalog = catalog().catalog
    monkeypatch.setattr(w, "respond", lambda question: response if "/n/configmaps" in question.path else {"items": []})
    plan = w.plan("namespace", "/n")
    assert (plan.writes[-1].subresource == "finalize") == finalized == (plan.requeue_after is None)
    failing = [c["message"] for c in plan.writes[0].body["status"]["conditions"] if c["status"] == "True"]
    assert failing == (["cannot list configmaps: down"] if isinstance(response, ApiError) else [])


@pytest.mark.parametrize(("owners", "writes"), [([], [("delete", "p", "Background")]), ([meta("r")], [])])
def test_dependents_go_with_an_owner_that_was_deleted_just_before_its_kind(owners: list[Any], writes: Any) -> None:
    views = catalog(pods=[meta("p", ownerReferences=[owner("r")])], replicasets=owners)
    views.catalog.former["apps", "ReplicaSet"] = REPLICA_SETS, views.catalog.entries.pop(REPLICA_SETS)
    assert collected(views, "r") == writes
    assert collected(views, "p") == [], "the owner may be newer than the last view"


def test_ready_endpoints_have_the_hints_of_the_traffic_distribution() -> None:
    w = endpoints_world()
    w.put(PODS, pod("a", "10.0.0.1"))
    w.put(PODS, pod("b", "10.0.0.2", "False"))
    zone, node = {"forZones": [{"name": "z"}]}, {"forNodes": [{"name": "n1"}]}
    for distribution, hints in (
        ("PreferClose", zone),
        ("PreferSameNode", zone | node),
        ("PreferSameZone", zone),
        (None, None),
    ):
        w.put(SERVICES, service(trafficDistribution=distribution))
        w.settle()
        (made,) = w.of(ENDPOINT_SLICES)
        assert {each["targetRef"]["name"]: each.get("hints") for each in made["endpoints"]} == {"a": hints, "b": None}
