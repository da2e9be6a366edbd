"""Goal: each condition of the controllers for access, Services and deletion decides what it should. Method: objects
that need no write; each case changes a few fields, and names the writes and Events of one reconcile."""

from base64 import b64encode
from datetime import timedelta

import pytest
from knarr.client.errors import Forbidden
from knarr.client.resources import CONFIG_MAPS, PODS
from knarr.controllers.access import bootstrap_signer, certificate_signing, root_ca, serviceaccount_token
from knarr.controllers.deletion import garbage_collector, namespace
from knarr.controllers.runtime.declare import Controller, Meta, Watch
from knarr.controllers.services import dns_endpoints, endpoints, service_cidrs
from knarr.kits.text.timestamps import format_time
from knarr.settings.declarations import Settings

from tests.unit.controllers.support import START
from tests.unit.controllers.variations import MISSING, planned, summary, varied_views

DENIED = Forbidden(403, "Forbidden", "denied")


def ago(seconds):
    return format_time(START - timedelta(seconds=seconds))


def encoded(text):
    return b64encode(text.encode()).decode()


def item(kind, key, metadata=None, **fields):
    space, _, name = key.partition("/")
    return {"kind": kind, "metadata": {"namespace": space, "name": name, "uid": name} | (metadata or {}), **fields}


def plan_of(module, objects, key, changes, response=MISSING, **settings):
    return planned(module.CONTROLLER, varied_views(module.CONTROLLER, objects, changes, settings), key, response)


TOKEN = {"token-id": encoded("abcdef"), "token-secret": encoded("s"), "usage-bootstrap-signing": encoded("true")}
BOOTSTRAP = {
    "token": item("Secret", "kube-system/bootstrap-token-abcdef", type="bootstrap.kubernetes.io/token", data=TOKEN)
}
INFO = {"info": item("ConfigMap", "kube-public/cluster-info")}
UNSIGNED = {"metadata": {}, "data": {"kubeconfig": "mine"}}


def renamed(name):
    return {"token data token-id": encoded(name), "token metadata name": f"bootstrap-token-{name}"}


@pytest.mark.parametrize(
    ("changes", "response", "expected"),
    [
        ({}, MISSING, "create"),
        ({}, DENIED, "later"),
        ({"token": None}, DENIED, ""),
        ({"token": None} | INFO, DENIED, "later"),
        ({"token": None} | INFO, MISSING, ""),
        ({"token": None} | INFO, UNSIGNED, ""),
        ({}, UNSIGNED, "update"),
        ({}, {"metadata": {}}, ""),
        ({"token data expiration": encoded(ago(-5))}, MISSING, "create later"),
        ({"token data expiration": encoded(ago(5))}, MISSING, ""),
        ({"token data token-secret": None}, MISSING, ""),
        ({"token data usage-bootstrap-signing": None}, MISSING, ""),
        ({"token metadata namespace": "other"}, MISSING, ""),
        (renamed("abcde"), MISSING, ""),
        (renamed("abc-ef"), MISSING, ""),
    ],
)
def test_only_valid_tokens_sign_the_clusters_information(changes, response, expected):
    plan = plan_of(bootstrap_signer, BOOTSTRAP, "/kube-public", changes, response, root_ca="ca", server_url="url")
    assert summary(plan) == expected


@pytest.mark.parametrize(
    ("key", "settings"),
    [
        ("/kube-public", {"root_ca": "ca"}),
        ("/kube-public", {"server_url": "a"}),
        ("/a", {"root_ca": "a", "server_url": "a"}),
    ],
)
def test_the_clusters_information_needs_both_settings_and_its_key(key, settings):
    assert summary(plan_of(bootstrap_signer, BOOTSTRAP, key, {}, **settings)) == ""


ACCOUNT_NAME, ACCOUNT_UID = (f"kubernetes.io/service-account.{part}" for part in ("name", "uid"))
ACCOUNTS = {
    "account": item("ServiceAccount", "n/a", secrets=[{"name": "s"}, {"name": "other"}]),
    "secret": item(
        "Secret",
        "n/s",
        {"annotations": {ACCOUNT_NAME: "a", ACCOUNT_UID: "a"}},
        type=serviceaccount_token.TYPE,
        data={"token": encoded("t"), "ca.crt": encoded("ca"), "namespace": encoded("n")},
    ),
}


@pytest.mark.parametrize(
    ("changes", "response", "expected"),
    [
        ({}, DENIED, ""),
        ({f"secret metadata annotations {ACCOUNT_UID}": None}, DENIED, ""),
        ({"account": None}, MISSING, "delete"),
        ({"account": None, f"secret metadata annotations {ACCOUNT_UID}": None}, MISSING, "delete"),
        ({"account": None, f"secret metadata annotations {ACCOUNT_UID}": None}, DENIED, "later"),
        ({"account": None}, {"metadata": {"uid": "a"}}, ""),
        ({"account metadata uid": "old"}, {"metadata": {"uid": "a"}}, ""),
        ({"account metadata uid": "new"}, {"metadata": {"uid": "new"}}, "delete"),
        ({"account": None, "secret metadata deletionTimestamp": ago(0)}, MISSING, ""),
        ({"secret metadata namespace": "other"}, MISSING, ""),
        ({"secret metadata annotations": {}}, MISSING, ""),
        ({"secret data ca.crt": None}, DENIED, "annotations,ca.crt"),
        ({"secret data token": None}, DENIED, "later"),
        ({"secret data token": None}, {"status": {"token": "t"}}, "annotations,token"),
    ],
)
def test_a_token_secret_follows_its_account(changes, response, expected):
    assert summary(plan_of(serviceaccount_token, ACCOUNTS, "/n", changes, response, root_ca="ca")) == expected


@pytest.mark.parametrize(
    ("changes", "kept"), [({}, [[{"name": "other"}]] * 2), ({"account": None}, []), ({"account secrets": []}, [])]
)
def test_a_deleted_secret_is_remembered_until_its_account_stops_listing_it(changes, kept):
    controller, memory, written = serviceaccount_token.CONTROLLER, {}, []
    for state in ({}, *[changes | {"secret": None}] * 2):
        views = varied_views(controller, ACCOUNTS, state)
        views.memory = memory
        written += [write.body["secrets"] for write in planned(controller, views, "/n").writes]
    assert (written, bool(memory)) == (kept, bool(kept))


PUBLISHED = {
    "namespace": item("Namespace", "/n"),
    "map": item(
        "ConfigMap", f"n/{root_ca.NAME}", {"annotations": {"kubernetes.io/description": "a"}}, data={"ca.crt": "ca"}
    ),
}


@pytest.mark.parametrize(
    ("changes", "ca", "verbs"),
    [
        ({}, "ca", []),
        ({}, "", []),
        ({}, "new", ["patch"]),
        ({"map metadata annotations": None}, "ca", ["patch"]),
        ({"map": None}, "ca", ["create"]),
        ({"map": None, "namespace": None}, "ca", []),
        ({"map": None, "namespace status phase": "Terminating"}, "ca", []),
    ],
)
def test_each_living_namespace_has_the_ca(changes, ca, verbs):
    assert [write.verb for write in plan_of(root_ca, PUBLISHED, "/n", changes, root_ca=ca).writes] == verbs


@pytest.mark.parametrize(
    ("signer", "types", "certificate", "seconds"),
    [
        ("other", [], None, 86400 - 100),
        ("other", ["Approved"], None, 86400 - 10),
        ("other", ["Approved"], "AAAA", 3600 - 10),
        ("other", ["Unknown"], "AAAA", None),
        *((certificate_signing.KUBELET_CLIENT, ["Approved", end], None, 3600 - 10) for end in ("Denied", "Failed")),
        (certificate_signing.KUBELET_CLIENT, ["Approved"], "AAAA", 3600 - 10),
        (certificate_signing.KUBELET_CLIENT, ["Unknown"], None, None),
        (certificate_signing.KUBELET_CLIENT, [], "AAAA", 86400 - 100),
    ],
)
def test_a_request_that_needs_no_signature_only_waits_for_its_deletion(signer, types, certificate, seconds):
    conditions = [{"type": each, "status": "True", "lastUpdateTime": ago(10)} for each in types]
    fields = {"spec": {"signerName": signer}, "status": {"conditions": conditions, "certificate": certificate}}
    request = item("CertificateSigningRequest", "/r", {"creationTimestamp": ago(100)}, **fields)
    plan = plan_of(certificate_signing, {"request": request}, "/r", {}, root_ca="ca", signing_key="key")
    assert (plan.writes, plan.requeue_after) == ([], seconds)


READY = [{"type": "Ready", "status": "True"}]
MASTER = {"labels": {"node-role.kubernetes.io/control-plane": ""}, "annotations": {"knarr.dev/listening": ""}}
DNS = {
    "node": item("Node", "/a", MASTER, spec={"podCIDR": "10.1.0.0/24"}, status={"conditions": READY}),
    "service": item("Service", "kube-system/kube-dns"),
    "slice": item(
        "EndpointSlice",
        "kube-system/kube-dns-a",
        endpoints=[{"addresses": ["10.1.0.0"], "conditions": {"ready": True}, "nodeName": "a"}],
    ),
}


@pytest.mark.parametrize(
    ("changes", "verbs", "is_polled"),
    [
        ({}, [], True),
        ({"node": None}, [], False),
        ({"slice": None}, ["create"], True),
        ({"node spec podCIDR": "10.2.0.0/24"}, ["patch"], True),
        ({"node spec podCIDR": "fd00::/64"}, ["delete"], True),
        ({"node spec podCIDR": None, "slice": None}, [], True),
        ({"node metadata labels": None}, ["delete"], False),
        ({"node metadata annotations": None}, ["delete"], False),
        ({"service": None}, ["delete"], True),
        ({"service spec selector": {"a": "b"}}, ["delete"], True),
    ],
)
def test_only_knarrs_masters_are_endpoints_of_its_dns(changes, verbs, is_polled):
    plan = plan_of(dns_endpoints, DNS, "/a", changes)
    assert ([write.verb for write in plan.writes], plan.requeue_after is not None) == (verbs, is_polled)
    assert "delete" in summary(plan_of(dns_endpoints, DNS, "/a", {}, host=Settings(disable=("dns",))))


RANGES = {
    "range": item(
        "ServiceCIDR",
        "/a",
        {"finalizers": [service_cidrs.FINALIZER]},
        spec={"cidrs": ["10.0.0.0/24", "fd00::/120"]},
        status={"conditions": READY},
    ),
    "other": item("ServiceCIDR", "/b", spec={"cidrs": ["10.9.0.0/24", "fd09::/120"]}),
    "inside": item("IPAddress", "/10.0.0.200"),
    "outside": item("IPAddress", "/10.5.0.1"),
}
DELETED = {"range metadata deletionTimestamp": ago(60)}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"range": None}, ""),
        ({"range metadata finalizers": None, "range status": None}, "finalizers conditions"),
        (DELETED, "conditions"),
        (DELETED | {"inside": None}, "finalizers"),
        (DELETED | {"inside": None, "range metadata finalizers": ["other"]}, ""),
        ({"inside": None, "range metadata deletionTimestamp": ago(1)}, "conditions later"),
        (DELETED | {"other spec cidrs": ["10.0.0.0/16", "fd00::/112"]}, "finalizers"),
        (DELETED | {"other spec cidrs": ["10.0.0.128/25", "fd09::/120"]}, "finalizers"),
        (DELETED | {"other spec cidrs": ["10.0.0.0/25", "fd00::/112"]}, "conditions"),
    ],
)
def test_a_range_stays_while_only_it_covers_an_address(changes, expected):
    assert summary(plan_of(service_cidrs, RANGES, "/a", changes)) == expected


MANAGED = {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
SERVED = {
    "service": item("Service", "n/s", spec={"selector": {"a": "b"}, "ports": [{"port": 80, "targetPort": "web"}]}),
    "endpoints": item("Endpoints", "n/s", {"labels": MANAGED}),
}
NO_PORT = {"pod": item("Pod", "n/p", {"labels": {"a": "b"}}, status={"podIPs": [{"ip": "10.0.0.1"}]})}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        (NO_PORT, ""),
        (NO_PORT | {"pod spec containers": [{"ports": [{"name": "web", "containerPort": 1}]}]}, "update"),
        ({"service": None}, "delete"),
        ({"service": None, "endpoints": None}, ""),
        ({"service": None, "endpoints metadata labels": None}, ""),
        ({"endpoints": None}, "create"),
        ({"endpoints": None, "service spec selector": None}, ""),
        ({"endpoints": None, "service spec type": "ExternalName"}, ""),
        ({"endpoints": None, "service metadata deletionTimestamp": ago(0)}, ""),
        ({"service metadata labels": {"a": "b"}}, "update"),
        ({"endpoints metadata annotations": {"endpoints.kubernetes.io/over-capacity": "truncated"}}, "update"),
    ],
)
def test_endpoints_follow_a_service_with_a_selector(changes, expected):
    assert summary(plan_of(endpoints, SERVED, "n/s", changes)) == expected


def with_catalog(module, objects, changes):
    views = varied_views(module.CONTROLLER, objects, changes)
    for resource in (PODS, CONFIG_MAPS):
        reader = Controller("c", "c", (Watch(resource, Meta),), (), print)
        views.catalog.entries[resource] = varied_views(reader, objects, changes)[Meta]
    views.catalog.complete = True
    return views


def owner(name, blocks=True, kind="ConfigMap"):
    return {"apiVersion": "v1", "kind": kind, "name": name, "uid": name, "blockOwnerDeletion": blocks}


FAMILY = {
    "top": item("ConfigMap", "n/top"),
    "middle": item("ConfigMap", "n/middle", {"ownerReferences": [owner("top")]}),
    "low": item("ConfigMap", "n/low", {"ownerReferences": [owner("middle")]}),
}


def leaving(name, *finalizers):
    return {f"{name} metadata deletionTimestamp": ago(0), f"{name} metadata finalizers": finalizers}


FOREGROUND = "foregroundDeletion"
WAITING = leaving("top", FOREGROUND) | leaving("middle", FOREGROUND) | leaving("low", FOREGROUND)


@pytest.mark.parametrize(
    ("key", "changes", "expected"),
    [
        ("middle", {}, []),
        ("top", {"top": None}, ["middle Background"]),
        ("middle", {"top": None}, ["top absent", "middle Background"]),
        ("middle", {"top metadata uid": "new"}, ["top absent", "middle Background"]),
        ("top", {"top": None, "middle metadata finalizers": ["orphan"]}, ["middle Orphan"]),
        ("top", {"top": None, "middle metadata finalizers": [FOREGROUND]}, ["middle Foreground"]),
        ("top", {"top": None} | leaving("middle", "other"), []),
        ("middle", leaving("top", "other"), []),
        ("middle", {"top metadata finalizers": [FOREGROUND]}, []),
        (
            "middle",
            {"middle metadata ownerReferences": [owner("a", kind="Unserved"), owner("a")]},
            ["a absent", "middle patch"],
        ),
        ("top", leaving("top", FOREGROUND), ["middle Foreground"]),
        ("top", leaving("top", FOREGROUND) | {"low": None}, ["middle Background"]),
        (
            "top",
            leaving("top", FOREGROUND) | {"low metadata ownerReferences": [owner("middle", False), owner("a")]},
            ["middle Background"],
        ),
        ("top", leaving("top", FOREGROUND) | {"middle metadata namespace": "other"}, ["top patch"]),
        ("top", leaving("top", "orphan"), ["middle patch", "top patch"]),
        ("top", WAITING | {"top metadata ownerReferences": [owner("low")]}, ["top patch"]),
        ("top", WAITING | {"top metadata ownerReferences": [owner("low", False)]}, []),
        ("top", WAITING | leaving("low", "other") | {"top metadata ownerReferences": [owner("low")]}, []),
        ("top", WAITING | {"middle metadata ownerReferences": [owner("top"), owner("low")]}, []),
    ],
)
def test_what_the_garbage_collector_deletes_and_how(key, changes, expected):
    plan = planned(garbage_collector.CONTROLLER, with_catalog(garbage_collector, FAMILY, changes), key)
    assert [f"{write.name} {write.propagation or write.verb}" for write in plan.writes] == expected


SPACE = {"space": item("Namespace", "/n", {"deletionTimestamp": ago(8)}, spec={"finalizers": ["kubernetes"]})}
POD, MAP = {"pod": item("Pod", "n/p")}, {"map": item("ConfigMap", "n/m")}


@pytest.mark.parametrize(
    ("changes", "response", "expected", "seconds", "report"),
    [
        ({}, MISSING, "conditions,phase update", None, []),
        ({}, {"items": [{}]}, "conditions,phase later", 2, ["0 objects remain"]),
        ({}, DENIED, "conditions,phase later", 2, ["0 objects remain"]),
        ({"space metadata deletionTimestamp": None}, MISSING, "", None, []),
        ({"space spec finalizers": ["other"]}, MISSING, "", None, []),
        (POD | MAP, MISSING, "conditions,phase deletecollection later", 0.3, ["2 objects remain"]),
        (POD | leaving("pod"), MISSING, "conditions,phase later", 0.3, ["1 objects remain"]),
        (POD | MAP | leaving("pod"), MISSING, "conditions,phase later", 2, ["2 objects remain"]),
        (
            POD | MAP | leaving("pod") | {"space metadata deletionTimestamp": ago(99)},
            MISSING,
            "conditions,phase later",
            5,
            ["2 objects remain"],
        ),
    ],
)
def test_a_namespace_is_finalized_only_when_the_server_has_nothing_in_it(changes, response, expected, seconds, report):
    plan = planned(namespace.CONTROLLER, with_catalog(namespace, SPACE, changes), "/n", response)
    assert (summary(plan), plan.requeue_after, plan.report) == (expected, seconds, report)


def test_a_namespaces_conditions_count_what_stays_and_keep_their_times():
    kinds = ("NamespaceContentRemaining", "NamespaceFinalizersRemaining")
    old = [{"type": each, "status": "True", "lastTransitionTime": ago(8)} for each in kinds]
    views = with_catalog(namespace, SPACE, POD | MAP | {"space status conditions": old})
    content, finalizers = planned(namespace.CONTROLLER, views, "/n").writes[0].body["status"]["conditions"][:2]
    assert content["message"] == "Some resources are remaining: pods. has 1 resource instances"
    assert (content["lastTransitionTime"], finalizers["lastTransitionTime"]) == (ago(8), ago(0))
