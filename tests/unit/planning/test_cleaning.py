"""Goal: a copy gets no Secret's value and no address that it could call, and a large cluster is refused before it is
listed. Method: objects by hand, and a client that serves only counts."""

import base64
import copy
import json

import pytest
from knarr.client import resources
from knarr.planning import PlanError
from knarr.planning.cleaning import UNKNOWN_OWNER, Cleaner
from knarr.planning.kinds import COPIED, COPIED_FOR_TESTS, Coverage
from knarr.planning.snapshot import OBJECTS_MAX, PODS_MAX, Snapshot

from tests.support.memory_api import MemoryApi

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
VALUE = "hunter2-hunter2"
ENCODED = base64.b64encode(VALUE.encode()).decode()


def cleaner():
    return Cleaner(lambda owner, namespace: owner["kind"] == "ReplicaSet")


@pytest.mark.parametrize(
    "secret",
    [
        {"data": {"k": ENCODED}},
        {"stringData": {"k": VALUE}},
        {"stringdata": {"k": VALUE}},
        {"stringData": VALUE},
        {"data": [ENCODED]},
        {"metadata": {"annotations": {LAST_APPLIED: json.dumps({"k": VALUE})}}},
        {"metadata": {"annotations": {LAST_APPLIED: json.dumps({"stringData": {"k": VALUE}})}}},
        {"metadata": {"annotations": {LAST_APPLIED: json.dumps([VALUE])}}},
        {"metadata": {"annotations": {LAST_APPLIED: VALUE}}},
        {"metadata": {"annotations": {"any": ENCODED}}},
    ],
)
def test_no_value_of_a_secret_remains(secret):
    given = copy.deepcopy(secret)
    text = json.dumps(cleaner().clean(resources.SECRETS, secret))
    assert VALUE not in text
    assert ENCODED not in text
    assert secret == given


def test_masks_tell_which_keys_change_but_only_within_one_copy():
    first = cleaner()
    stored = first.clean(resources.SECRETS, {"data": {"a": ENCODED, "b": ENCODED}})["data"]
    patch = first.clean(resources.SECRETS, {"stringData": {"a": VALUE, "b": "new", "c": None}})["stringData"]
    assert patch["a"] == base64.b64decode(stored["a"]).decode()
    assert patch["b"] != base64.b64decode(stored["b"]).decode()
    assert patch["c"] is None
    assert first.clean(resources.SECRETS, {"data": stored})["data"] == stored
    assert cleaner().clean(resources.SECRETS, {"data": {"a": ENCODED}})["data"]["a"] != stored["a"]


def test_a_mask_keeps_the_form_that_admission_checks():
    pem = f"-----BEGIN PRIVATE KEY-----\n{ENCODED}\n-----END PRIVATE KEY-----\n"
    values = {"tls.key": pem, "tls.crt": VALUE, ".dockerconfigjson": json.dumps({"password": pem}), "later": ""}
    masks = cleaner().clean(resources.SECRETS, {"stringData": values})["stringData"]
    assert masks["tls.key"].startswith("-----BEGIN ") and ENCODED not in masks["tls.key"]
    assert json.loads(masks["tls.crt"]).keys() == json.loads(masks[".dockerconfigjson"]).keys() == {"mask"}
    assert masks["later"] == ""


def test_nothing_that_could_be_called_remains():
    addresses = [{"type": "InternalIP", "address": "10.0.0.1"}]
    node = {"metadata": {}, "status": {"addresses": addresses, "daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}}
    pod = {"status": {"podIP": "10.1.0.1", "podIPs": [{"ip": "10.1.0.1"}], "hostIP": "10.0.0.1"}}
    definition = {"spec": {"conversion": {"strategy": "Webhook", "webhook": {"clientConfig": {"url": "https://x"}}}}}
    assert cleaner().clean(resources.NODES, node)["status"] == {}
    assert "10." not in json.dumps(cleaner().clean(resources.PODS, pod))
    assert cleaner().clean(resources.CUSTOM_RESOURCE_DEFINITIONS, definition)["spec"]["conversion"] == {
        "strategy": "None"
    }
    groups = {each.group for each in (*COPIED, *COPIED_FOR_TESTS)}
    assert not groups & {"admissionregistration.k8s.io", "apiregistration.k8s.io"}


def test_owners_and_finalizers_that_the_copy_lacks_hold_nothing_up():
    owners = [{"apiVersion": "apps/v1", "kind": kind} for kind in ("ReplicaSet", "DaemonSet")]
    metadata = {"ownerReferences": owners, "finalizers": ["example.com/cleanup", "kubernetes.io/pvc-protection"]}
    cleaned = cleaner().clean(resources.PERSISTENT_VOLUME_CLAIMS, {"metadata": metadata})["metadata"]
    assert [each["apiVersion"] for each in cleaned["ownerReferences"]] == ["apps/v1", UNKNOWN_OWNER]
    assert cleaned["finalizers"] == ["kubernetes.io/pvc-protection"]


class Counting(MemoryApi):
    """Each list is empty, and claims that the given number of objects remains."""

    def __init__(self, counts):
        super().__init__()
        self.served += COPIED
        self.counts = counts
        self.limits = set()

    def _list(self, resource, namespace, query):
        self.limits.add(query["limit"])
        page = super()._list(resource, namespace, query)
        page["metadata"]["remainingItemCount"] = self.counts.get(resource.plural, 0)
        return page


@pytest.mark.parametrize(
    ("counts", "limit"),
    [({"pods": PODS_MAX + 1}, "20,000 pods"), ({"pods": 1, "secrets": OBJECTS_MAX}, "100,000 objects")],
)
def test_a_large_cluster_is_refused_before_it_is_listed(counts, limit):
    real = Counting(counts)
    with pytest.raises(PlanError, match=f"too large to copy: it has more than {limit}"):
        Snapshot(real, ["default"])
    assert real.limits == {"1"}


@pytest.mark.parametrize(
    ("partial", "expected"),
    [
        ({}, []),
        ({"secrets": []}, [("secrets", "")]),
        ({"secrets": ["a"]}, [("secrets", "b")]),
        ({"secrets": ["a", "b"]}, [("secrets", "")]),
        ({"pods": ["a", "b"], "secrets": ["a", "b"], "nodes": []}, [("nodes", ""), ("pods", "")]),
    ],
)
def test_what_was_not_read_is_named(partial, expected):
    complete = [each.group_resource for each in COPIED if each.group_resource not in partial]
    assert [(each.resource, each.namespace) for each in Coverage(["a", "b"], complete, partial).unread()] == expected
