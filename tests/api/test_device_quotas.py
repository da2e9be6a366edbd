"""Goal: pods and ResourceClaims share the quota of an extended resource, and no device counts twice or not at all."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from knarr import Cluster
from knarr.errors import Forbidden
from knarr.kits.objects import Object
from knarr.sdk.sync import SyncClient

from tests.peers.differential.devices import build, claim
from tests.unit.controllers.devices.device_world import owned_by, pod

GPU = "example.com/gpu"
NAMES = (f"requests.{GPU}", "requests.deviceclass.resource.kubernetes.io/c", "c.deviceclass.resource.k8s.io/devices")


@pytest.fixture
def api() -> Iterator[SyncClient]:
    with Cluster(controllers=("serviceaccount",)) as cluster:
        cluster.client.create(build("DeviceClass", {"extendedResourceName": GPU}, name="c"))
        yield cluster.client


def limit(api: SyncClient, most: int, names: tuple[str, ...] = NAMES) -> None:
    spec = {"hard": dict.fromkeys(names, str(most))}
    api.create({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "gpus"}, "spec": spec})


def wait_for_usage(api: SyncClient, *amounts: int) -> None:
    expected = dict(zip(NAMES, map(str, amounts), strict=False))
    api.wait("resourcequota/gpus", lambda quota: quota["status"].get("used") == expected)


def gpu_pod(name: str, count: int = 1) -> Object:
    """The scheduler must ignore this pod, or it would find no node and delete the extended-resource claim."""
    made = pod(name=name, schedulerName="none")
    made["spec"]["containers"][0]["resources"] = {"limits": {GPU: str(count)}}
    return made


def gpu_claim(name: str, count: int = 1, **metadata: object) -> Object:
    return claim({"count": count}) | {"metadata": {"name": name, **metadata}}


def test_a_new_quota_counts_both_kinds_at_once(api: SyncClient) -> None:
    api.create(gpu_pod("a"))
    stored = api.create(gpu_claim("a", 2))
    limit(api, 3)
    for item in (gpu_pod("b"), gpu_claim("b")):
        with pytest.raises(Forbidden, match=f"requested: requests.{GPU}=1, used: requests.{GPU}=3, limited: "):
            api.create(item)
    wait_for_usage(api, 3, 2, 2)
    api.delete(stored)
    api.create(gpu_pod("b", 2))


def test_concurrent_pods_and_claims_fill_the_quota_exactly(api: SyncClient) -> None:
    limit(api, 20)
    wait_for_usage(api, 0, 0, 0)
    with ThreadPoolExecutor(8) as pool:
        creations = [pool.submit(api.create, make(f"n{n}")) for n in range(20) for make in (gpu_pod, gpu_claim)]
    errors = [each.exception() for each in creations]
    assert errors.count(None) == 20
    assert all(isinstance(error, Forbidden) for error in errors if error)


def test_a_changed_class_is_counted_again(api: SyncClient) -> None:
    limit(api, 3)
    api.create(gpu_claim("a", 2))
    api.patch("deviceclass/c", {"spec": {"extendedResourceName": "example.com/other"}})
    wait_for_usage(api, 0, 2, 2)


def test_only_one_claim_is_covered_by_its_pod_and_only_while_that_exists(api: SyncClient) -> None:
    limit(api, 2, NAMES[:1])
    web = api.create(gpu_pod("web", 2))
    annotations = {"resource.kubernetes.io/extended-resource-claim": "true"}
    first = api.create(owned_by(gpu_claim("first", 2, annotations=annotations), web))
    with pytest.raises(Forbidden, match="exceeded quota"):
        api.create(owned_by(gpu_claim("second", 2, annotations=annotations), web))
    with pytest.raises(Forbidden, match="exceeded quota"):
        api.patch(first, {"metadata": {"annotations": None}})
    mappings = [{"containerName": "c", "resourceName": GPU, "requestName": "r"}]
    status = {"extendedResourceClaimStatus": {"resourceClaimName": "first", "requestMappings": mappings}}
    api.patch(web, {"status": status}, subresource="status")
    api.patch("resourcequota/gpus", {"spec": {"hard": {NAMES[1]: "2"}}})
    wait_for_usage(api, 2, 2)
    api.delete(web)
    api.patch("resourcequota/gpus", {"spec": {"hard": {NAMES[2]: "2"}}})
    wait_for_usage(api, 2, 2, 2)
    api.delete(first)
    wait_for_usage(api, 0, 0, 0)


def test_a_recount_covers_one_claim_before_its_pod_names_it(api: SyncClient) -> None:
    web = api.create(gpu_pod("web"))
    annotations = {"resource.kubernetes.io/extended-resource-claim": "true"}
    for name in ("first", "second"):
        api.create(owned_by(gpu_claim(name, annotations=annotations), web))
    limit(api, 3)
    wait_for_usage(api, 2, 2, 2)
