"""Goal: a full store refuses new objects and can be cleaned up, and its reserve, Events and history are bounded.
Method: a server in this process with the smallest quota, and no controllers."""

import itertools
import os
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from knarr.apiserver import ApiServer
from knarr.apiserver.local import Local
from knarr.apiserver.quota import MasterQuota
from knarr.errors import StatusError
from knarr.testing.cluster import Cluster

from tests.support.polling import eventually

MIB = 1 << 20
QUOTA, STEP = 16 * MIB, 4 * MIB
MAPS = ("", "v1", "configmaps", "default")
LEASES = ("coordination.k8s.io", "v1", "leases")
DEPLOYMENT = ("apps", "v1", "deployments", "default")
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}


class Store:
    """A server, and a user's requests to it."""

    def __init__(self, server: ApiServer, group: str = "system:masters") -> None:
        self.server = server
        local = Local(server.machinery.handle, server.plurals, "user", [group])
        self.request: Callable[..., Any] = local.request

    def set_quota(self, size: int) -> None:
        self.server.quota.reconcile(MasterQuota(size, "m1"))

    def size(self, key: str = "used_bytes") -> int:
        return int(self.server.quota.describe()[key])

    def create(self, where: tuple[str, ...], name: str, **fields: Any) -> None:
        fields["metadata"] = {"name": name} | fields.get("metadata", {})
        self.request("create", *where, body=fields)

    def patch(self, where: tuple[str, ...], name: str, subresource: str = "", **body: Any) -> None:
        merge = "application/merge-patch+json"
        self.request("patch", *where, name, subresource, body=body, content_type=merge)

    def create_large(self, name: str) -> None:
        self.create(MAPS, name, data={"a": "x" * 500_000})

    def fill(self) -> StatusError:
        return until_refused(lambda number: self.create_large(f"large-{number}"))


def until_refused(write: Callable[[int], None]) -> StatusError:
    with pytest.raises(StatusError) as refused:
        for number in range(2000):
            write(number)
    return refused.value


@pytest.fixture
def store() -> Iterator[Store]:
    with Cluster(controllers=()) as cluster:
        assert cluster._server is not None
        made = Store(cluster._server)
        made.set_quota(QUOTA)
        yield made


def test_a_full_store_names_the_cure_and_a_deletion_frees_space_at_once(store: Store) -> None:
    refusal = store.fill()
    assert refusal.code == 503 and "delete objects" in str(refusal) and "store-quota" in str(refusal)
    assert QUOTA <= store.size() < QUOTA + MIB
    assert until_refused(lambda _: store.create_large("large-0")).reason == "AlreadyExists"
    assert until_refused(lambda _: store.patch(MAPS, "large-0", data={"b": "x" * 100_000})).code == 503
    store.patch(MAPS, "large-0", data={"a": "y" * 400_000})
    store.request("delete", *MAPS, "large-1")
    store.create_large("again")


def test_each_part_of_the_reserve_is_bounded_and_leaves_room_for_more_urgent_writes(store: Store) -> None:
    store.create(DEPLOYMENT, "web", spec={"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE})
    store.create(MAPS, "held", metadata={"finalizers": ["example.com/a"]})
    store.create((*LEASES, "default"), "leader")
    for number in range(200):
        store.create(MAPS, f"small-{number}")
    store.fill()
    padding = {"annotations": {"a": "x" * 30_000}}

    assert until_refused(lambda number: store.patch(MAPS, f"small-{number}", metadata=padding)).code == 503
    assert QUOTA + STEP - MIB < store.size() <= QUOTA + STEP
    assert until_refused(lambda _: store.patch(DEPLOYMENT, "web", metadata=padding, spec={"replicas": 9})).code == 503
    until_refused(lambda number: store.create((*LEASES, "kube-system"), f"l-{number}", metadata=padding))
    assert QUOTA + 2 * STEP - MIB < store.size() <= QUOTA + 2 * STEP

    store.patch(DEPLOYMENT, "web", metadata=padding, spec={"replicas": 2})
    store.patch(DEPLOYMENT, "web", "scale", spec={"replicas": 0})
    store.patch((*LEASES, "default"), "leader", metadata=padding)
    accounts = ("", "v1", "serviceaccounts", "kube-system")
    until_refused(lambda number: store.create(accounts, f"controller-{number}", metadata=padding))
    assert QUOTA + 3 * STEP - MIB < store.size() <= QUOTA + 3 * STEP
    secrets = ("", "v1", "secrets", "kube-system")
    until_refused(lambda number: store.create(secrets, f"knarr-host-{number}", metadata=padding))
    assert QUOTA + 4 * STEP - MIB < store.size() <= QUOTA + 4 * STEP

    assert store.request("delete", *MAPS, "held")["metadata"]["deletionTimestamp"]
    store.patch(MAPS, "held", metadata={"finalizers": None})
    assert until_refused(lambda _: store.patch(MAPS, "held")).code == 404


def test_a_namespace_leaves_room_for_smaller_ones(store: Store) -> None:
    tenant, controller = Store(store.server, "tenants"), Store(store.server, "system:serviceaccounts:kube-system")
    store.create(DEPLOYMENT, "web", spec={"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE})
    for number in range(100):
        tenant.create((*LEASES, "default"), f"l-{number}")
    assert "the store is full for the namespace default" in str(tenant.fill())
    assert QUOTA * 8 // 9 - MIB < store.size() < QUOTA * 9 // 10
    assert until_refused(lambda _: controller.create_large("for-the-tenant")).code == 503
    padding = {"annotations": {"a": "x" * 30_000}}
    tenant.patch(MAPS, "large-0", metadata=padding)
    assert until_refused(lambda number: tenant.patch((*LEASES, "default"), f"l-{number}", metadata=padding)).code == 503

    tenant.create(("", "v1", "configmaps", "kube-public"), "of-another", data={"a": "x" * 300_000})
    controller.patch(DEPLOYMENT, "web", metadata=padding, spec={"replicas": 0})
    for number in range(6):
        tenant.request("delete", *MAPS, f"large-{number}")
    tenant.create_large("again")


def test_a_store_far_above_its_quota_has_a_reserve(store: Store) -> None:
    store.set_quota(3 * QUOTA)
    store.fill()
    store.set_quota(QUOTA)
    store.patch(MAPS, "large-0", metadata={"labels": {"a": "b"}})
    store.create((*LEASES, "kube-node-lease"), "node")
    assert until_refused(lambda _: store.create(MAPS, "new")).code == 503


def test_a_flood_of_events_loses_its_oldest_and_blocks_nothing_else(store: Store) -> None:
    events, used = ("", "v1", "events", "default"), store.size()
    numbers = itertools.count()

    def record(_: int = 0) -> None:
        store.create(events, f"e-{next(numbers)}", involvedObject={"namespace": "default"}, message="x" * 100_000)

    quiet, note = (*events[:3], "kube-public"), {"involvedObject": {"namespace": "kube-public"}}
    store.create(quiet, "before", **note)
    assert until_refused(record).code == 429
    store.create(quiet, "during", **note)
    assert store.size("event_bytes") < QUOTA // 4 + MIB
    assert store.size() == pytest.approx(used, abs=8192)  # The records of the last writes' authors vary in size.
    store.fill()
    store.server.advance(0)
    assert store.size("event_bytes") <= QUOTA // 4 * 7 // 8
    assert len(store.request("list", *quiet)["items"]) == 2
    record()
    assert "e-0" not in {each["metadata"]["name"] for each in store.request("list", *events)["items"]}


def test_history_is_compacted_before_it_outgrows_the_quota(store: Store) -> None:
    def history() -> int:
        return int(store.server.store.stats()["cluster"]["history_bytes"])

    store.create_large("rewritten")
    for _ in range(200):
        try:
            store.patch(MAPS, "rewritten", data={"a": os.urandom(400_000).hex()})
        except StatusError as error:
            assert error.code == 429
        assert history() < 3 * QUOTA + 2 * MIB
    eventually(lambda: history() <= QUOTA)
