"""Goal: the parts of the device kinds that recorded responses cannot show: taints' times, selectors, admin access."""

from collections.abc import Iterator

import pytest
from knarr import Cluster
from knarr.errors import Invalid
from knarr.sdk.sync import SyncClient

from tests.peers.differential.devices import TAINT, TIME, build, claim, resource_slice, rule


@pytest.fixture(scope="module")
def api() -> Iterator[SyncClient]:
    with Cluster(controllers=()) as cluster:
        yield cluster.client


def test_a_taint_rule_gets_a_new_time_only_with_a_new_effect(api: SyncClient) -> None:
    stored = api.update(api.create(rule()) | {"spec": {"taint": TAINT | {"value": "other"}}})
    assert stored["spec"]["taint"]["timeAdded"] == TIME
    stored = api.update(stored | {"spec": {"taint": TAINT | {"effect": "NoExecute"}}})
    assert stored["spec"]["taint"]["timeAdded"] >= stored["metadata"]["creationTimestamp"]
    assert stored["metadata"]["generation"] == 3


def test_a_slice_gets_times_for_its_taints_and_is_found_by_its_pool(api: SyncClient) -> None:
    api.create(resource_slice({"taints": [TAINT, {"key": "a", "effect": "NoSchedule"}]}))
    assert not api.list("resourceslices", fields="spec.pool.name=other")
    [found] = api.list("resourceslices", fields="spec.pool.name=p")
    given, added = (taint["timeAdded"] for taint in found["spec"]["devices"][0]["taints"])
    assert given == TIME < added


@pytest.mark.parametrize("kind", ["ResourceClaim", "ResourceClaimTemplate"])
def test_admin_access_needs_the_label_of_the_namespace(api: SyncClient, kind: str) -> None:
    spec = claim({"adminAccess": True})["spec"]
    wanted = build(kind, spec if kind == "ResourceClaim" else {"spec": spec})
    with pytest.raises(Invalid, match=r"requests\[0\].adminAccess: Forbidden: admin access to devices requires"):
        api.create(wanted)
    metadata = {"name": kind.lower(), "labels": {"resource.kubernetes.io/admin-access": "true"}}
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    api.create(wanted, namespace=kind.lower())


def test_an_allocation_gives_admin_access_only_with_the_label(api: SyncClient) -> None:
    result = {"request": "r", "driver": "a.b", "pool": "p", "device": "d", "adminAccess": True}
    status = {"allocation": {"devices": {"results": [result]}}}
    with pytest.raises(Invalid, match=r"results\[0\].adminAccess: Forbidden"):
        api.update(api.create(claim()) | {"status": status}, subresource="status")


def test_a_stored_claim_with_admin_access_can_only_be_released_without_the_label(api: SyncClient) -> None:
    metadata = {"name": "revoked", "labels": {"resource.kubernetes.io/admin-access": "true"}}
    namespace = api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    stored = api.create(claim({"adminAccess": True}) | {"metadata": {"name": "a", "namespace": "revoked"}})
    api.patch(stored, reserved_for("a", "b"), subresource="status")
    api.patch(namespace, {"metadata": {"labels": None}})
    with pytest.raises(Invalid, match="adminAccess: Forbidden"):
        api.patch(stored, reserved_for("a", "c"), subresource="status")
    api.patch(stored, reserved_for("a"), subresource="status")
    api.patch(stored, {"status": {"allocation": None, "reservedFor": None}}, subresource="status")
    with pytest.raises(Invalid, match="adminAccess: Forbidden"):
        api.patch(stored, reserved_for(), subresource="status")
    api.delete(stored)


def test_a_deleted_claim_gets_no_new_consumer(api: SyncClient) -> None:
    stored = api.create(claim() | {"metadata": {"name": "deleted", "finalizers": ["example.com/keep"]}})
    api.patch(stored, reserved_for("a", "b"), subresource="status")
    api.delete(stored)
    with pytest.raises(Invalid, match="reservedFor: Forbidden: new entries may not be added"):
        api.patch(stored, reserved_for("a", "c"), subresource="status")
    api.patch(stored, reserved_for("a"), subresource="status")


def reserved_for(*pods: str) -> dict[str, object]:
    results = [{"request": "r", "driver": "a.b", "pool": "p", "device": "d"}]
    consumers = [{"resource": "pods", "name": name, "uid": name} for name in pods]
    return {"status": {"allocation": {"devices": {"results": results}}, "reservedFor": consumers}}
