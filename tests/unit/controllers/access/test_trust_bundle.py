"""The ClusterTrustBundle of the API server's CAs, and the deletion of old PodCertificateRequests."""

from datetime import timedelta

import pytest
from knarr.client.resources import CLUSTER_TRUST_BUNDLES, POD_CERTIFICATE_REQUESTS
from knarr.controllers.access import pod_certificate_cleaner, trust_bundle

from tests.unit.controllers.support import World

PUBLISHER = trust_bundle.CONTROLLER
SIGNER = "kubernetes.io/kube-apiserver-serving"
NAME = "kubernetes.io:kube-apiserver-serving:ba7816bf8f01cfea414140de"  # SHA-256 of "abc"


def put(w: World, name: str, signer: str, content: str) -> None:
    w.put(CLUSTER_TRUST_BUNDLES, {"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": content}})


def settled_bundles(w: World) -> dict[str, str]:
    w.settle()
    return {each["metadata"]["name"]: each["spec"]["trustBundle"] for each in w.of(CLUSTER_TRUST_BUNDLES)}


def test_the_bundle_is_created_and_restored() -> None:
    w = World(PUBLISHER, settings={"root_ca": "abc"})
    w.step(PUBLISHER.name, *PUBLISHER.initial)
    assert settled_bundles(w) == {NAME: "abc"}
    put(w, NAME, SIGNER, "edited")
    assert settled_bundles(w) == {NAME: "abc"}
    w.remove(CLUSTER_TRUST_BUNDLES, "", NAME)
    assert settled_bundles(w) == {NAME: "abc"}


def test_an_old_bundle_is_deleted_only_after_the_new_one_exists() -> None:
    w = World(PUBLISHER, settings={"root_ca": "abc"})
    put(w, "old", SIGNER, "retired")
    put(w, "foreign", "a.example/b", "kept")
    assert [(each.verb, each.group) for each in w.plan(PUBLISHER.name, "/").writes] == [("create", 0), ("delete", 1)]
    assert settled_bundles(w) == {NAME: "abc", "foreign": "kept"}


def test_without_a_ca_no_bundle_is_changed() -> None:
    w = World(PUBLISHER)
    put(w, "old", SIGNER, "kept")
    assert settled_bundles(w) == {"old": "kept"}


def test_a_pods_request_is_deleted_after_fifteen_minutes() -> None:
    cleaner = pod_certificate_cleaner.CONTROLLER
    w = World(cleaner)
    w.put(POD_CERTIFICATE_REQUESTS, {"metadata": {"namespace": "a", "name": "r"}})
    assert w.step(cleaner.name, "a/r").requeue_after == pytest.approx(900, abs=1)
    assert w.of(POD_CERTIFICATE_REQUESTS)
    w.now += timedelta(minutes=15)
    w.step(cleaner.name, "a/r")
    assert not w.of(POD_CERTIFICATE_REQUESTS)
