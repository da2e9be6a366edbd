"""Goal: a ResourceQuota counts and refuses what it does in Kubernetes. Method: a server without controllers, and a
namespace for each test. Pods are bound to a node that does not exist, so nobody ends them."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from typing import Any

import pytest
from knarr import Cluster
from knarr.client.errors import Forbidden
from knarr.sdk.sync import SyncClient

from tests.support.polling import eventually

NUMBERS = count()


@dataclass
class Namespace:
    client: SyncClient
    name: str

    def create(self, kind: str, name: str, spec: dict[str, Any], **metadata: Any) -> None:
        metadata |= {"name": name, "namespace": self.name}
        self.client.create({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec})

    def quota(self, hard: dict[str, str], **spec: Any) -> None:
        self.create("ResourceQuota", "q", {"hard": hard} | spec)

    def pod(self, name: str, grace: int = 1, **requests: str) -> None:
        containers = [{"name": "c", "image": "i", "resources": {"requests": requests}}]
        self.create("Pod", name, {"nodeName": "lost", "terminationGracePeriodSeconds": grace, "containers": containers})

    def patch(self, target: str, patch: dict[str, Any], subresource: str = "") -> None:
        self.client.patch(target, patch, namespace=self.name, subresource=subresource)

    def delete(self, pod: str, **options: Any) -> None:
        self.client.delete(self.client.get("pod", pod, namespace=self.name), **options)

    def used(self) -> dict[str, str]:
        return dict(self.client.get("resourcequota", "q", namespace=self.name)["status"].get("used", {}))

    def uses(self, amounts: dict[str, str]) -> None:
        eventually(lambda: self.used() == amounts)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as made:
        yield made


@pytest.fixture
def space(cluster: Cluster) -> Namespace:
    name = f"quota-{next(NUMBERS)}"
    cluster.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": name}}
    cluster.client.apply(account)
    return Namespace(cluster.client, name)


def test_a_pod_that_is_stuck_terminating_frees_its_share_once(space: Namespace) -> None:
    space.quota({"pods": "1", "cpu": "1", "count/pods": "9"})
    space.pod("old", cpu="1")
    space.delete("old")
    space.uses({"pods": "0", "cpu": "0", "count/pods": "1"})
    space.pod("new", cpu="1")
    full = "requested: cpu=1,pods=1, used: cpu=1,pods=1, limited: cpu=1,pods=1"
    with pytest.raises(Forbidden, match=full):
        space.pod("third", cpu="1")
    space.delete("old", grace_period=0)
    space.uses({"pods": "1", "cpu": "1", "count/pods": "1"})
    with pytest.raises(Forbidden, match=full):
        space.pod("third", cpu="1")


def test_a_stuck_pod_that_ends_frees_nothing_more(space: Namespace) -> None:
    space.pod("old")
    space.delete("old")
    space.quota({"pods": "1"})
    space.uses({"pods": "0"})
    space.pod("new")
    space.patch("pod/old", {"status": {"phase": "Failed"}}, "status")
    with pytest.raises(Forbidden, match="used: pods=1,"):
        space.pod("third")


def test_a_pod_counts_during_its_grace_period(space: Namespace) -> None:
    space.quota({"pods": "1"})
    space.pod("old", grace=3600)
    space.delete("old")
    with pytest.raises(Forbidden, match="exceeded quota"):
        space.pod("new")


def test_concurrent_writers_share_what_stuck_pods_have_freed(space: Namespace) -> None:
    space.quota({"pods": "3"})
    for number in range(3):
        space.pod(f"old-{number}")
    space.uses({"pods": "3"})
    for number in range(3):
        space.delete(f"old-{number}")
    space.uses({"pods": "0"})

    def is_created(number: int) -> bool:
        try:
            space.pod(f"new-{number}")
        except Forbidden:
            return False
        return True

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(is_created, range(8))) == 3


def test_a_status_is_counted_but_never_refused(space: Namespace) -> None:
    space.quota({"requests.storage": "1Gi"})
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    space.create("PersistentVolumeClaim", "c", claim)
    space.patch("pvc/c", {"status": {"allocatedResources": {"storage": "2Gi"}}}, "status")
    space.uses({"requests.storage": "2Gi"})


def test_a_pod_that_enters_a_scope_must_specify_what_is_limited_there(space: Namespace) -> None:
    space.quota({"cpu": "1"}, scopes=["Terminating"])
    space.pod("p")
    space.patch("pod/p", {"metadata": {"labels": {"a": "b"}}})
    with pytest.raises(Forbidden, match="failed quota: q: must specify cpu for: c"):
        space.patch("pod/p", {"spec": {"activeDeadlineSeconds": 60}})


def test_a_resized_pod_must_specify_what_is_limited(space: Namespace) -> None:
    space.create("Pod", "p", {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}]})
    space.quota({"memory": "1Gi"})
    containers = [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}}]
    with pytest.raises(Forbidden, match="failed quota: q: must specify memory for: c"):
        space.patch("pod/p", {"spec": {"containers": containers}}, "resize")


def test_sums_beyond_64_bits_exceed_the_quota(space: Namespace) -> None:
    space.pod("a", memory="7Ei")
    space.pod("b", memory="7Ei")
    space.quota({"memory": "1Gi"})
    eventually(lambda: "memory" in space.used())
    with pytest.raises(Forbidden, match="exceeded quota"):
        space.pod("c", memory="7Ei")
    for name, left in (("a", "7Ei"), ("b", "0")):
        space.delete(name, grace_period=0)
        space.uses({"memory": left})


def test_a_custom_resource_that_is_named_events_is_counted(space: Namespace) -> None:
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "events", "kind": "Concert"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    kind = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    space.client.create(kind | {"metadata": {"name": "events.example.com"}, "spec": spec})
    space.quota({"count/events.example.com": "1"})

    def create(name: str) -> Any:
        metadata = {"name": name, "namespace": space.name}
        return space.client.create({"apiVersion": "example.com/v1", "kind": "Concert", "metadata": metadata})

    eventually(lambda: create("a"))
    with pytest.raises(Forbidden, match="exceeded quota"):
        create("b")
