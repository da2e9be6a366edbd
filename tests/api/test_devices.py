"""Goal: the parts of the device kinds that recorded responses cannot show: the times of taints, and field selectors."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from knarr import Cluster
from knarr.sdk.sync import SyncClient

from tests.peers.differential.devices import TAINT, TIME, resource_slice, rule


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
