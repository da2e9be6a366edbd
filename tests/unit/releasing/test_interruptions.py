"""Goal: wherever a release is cut off, the next run completes it, and a failure or an undo leads back to what worked
before the first run. Method: a wire that dies at its nth write, for each n."""

import itertools
import os
import subprocess
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest
from knarr.client.wire import Blocking
from knarr.conventions.faults import ref_of
from knarr.releasing import ReleaseFailed, beginning, records
from knarr.releasing.rollouts import read_rollout
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster

from tests.support.interruptions import CuttingWire, hurry, lost_connection
from tests.support.plans import Object, service, skip_plans
from tests.support.polling import eventually
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import exiting, image_of, settings, web

cluster = atomic.cluster
client = atomic.client


class FlakyWire(Blocking):
    """While the release waits and watches, the first read from each place in its code gets no response."""

    def __init__(self) -> None:
        self.places: set[tuple[tuple[str, int | None], ...]] = set()

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        place = tuple((each.name, each.lineno) for each in traceback.extract_stack() if "/knarr/" in each.filename)
        if arguments[0] == "GET" and "_verify" in dict(place) and place not in self.places:
            self.places.add(place)
            raise lost_connection()
        return await super().do(method, *arguments, **options)


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    skip_plans(monkeypatch)
    if "cut" in request.node.name:
        hurry(monkeypatch)


def version(number: int) -> list[Object]:
    return [settings(number), web(number), service("web", sessionAffinity="ClientIP" if number > 1 else "None")]


def broken(number: int) -> list[Object]:
    first, workload, last = version(number)
    return [first, exiting(workload, after=1), last]


def state(client: SyncClient) -> tuple[str, str, str]:
    return (
        client.get("configmap/settings").data.version,
        image_of(client),
        client.get("service/web").spec.sessionAffinity,
    )


def cut(cluster: Cluster, client: SyncClient, objects: list[Object], writes: int, watch: int = 0) -> bool:
    """Whether the release was cut off."""
    wire = CuttingWire(writes, counts_leases=False)
    with SyncClient(cluster.kubeconfig, namespace=client.namespace) as victim:
        victim._client._http.wire = wire
        with pytest.raises(ReleaseFailed) as caught:
            victim.apply(objects, atomic=True, watch=watch)
    assert not wire.has_cut or f"`knarr undo {caught.value.entry}`" in caught.value.hint
    return wire.has_cut


@pytest.mark.parametrize("writes", [1, 2, 3])
def test_after_a_cut_the_next_run_completes_it_as_one_entry(cluster: Cluster, client: SyncClient, writes: int) -> None:
    client.apply(version(1), atomic=True, watch=0)
    assert cut(cluster, client, version(2), writes)
    client.apply(version(2), atomic=True, watch=0)
    assert (state(client), client.list("leases")) == (("2", "app:2", "ClientIP"), [])
    assert not client.undo().missing
    assert state(client) == ("1", "app:1", "None")


def test_after_a_cut_an_undo_takes_it_back(cluster: Cluster, client: SyncClient) -> None:
    client.apply(version(1), atomic=True, watch=0)
    for writes in (1, 2, 3):
        assert cut(cluster, client, version(2), writes)
        assert not client.undo().missing
        assert state(client) == ("1", "app:1", "None")


def test_after_a_cut_a_failure_goes_back_to_what_worked(cluster: Cluster, client: SyncClient) -> None:
    """The later cuts are in the way back."""
    client.apply(version(1), atomic=True, watch=0)
    for writes in itertools.count(1):
        if not cut(cluster, client, broken(2), writes, watch=100):
            break
        with pytest.raises(ReleaseFailed) as caught:
            client.apply(broken(3), atomic=True, watch=100)
        assert (caught.value.state, state(client)) == ("taken-back", ("1", "app:1", "None")), writes
    assert writes > 6


@pytest.mark.parametrize("is_first", [True, False], ids=["first", "old"])
def test_a_cut_release_that_works_by_now_outlasts_the_failure_of_the_next(
    cluster: Cluster, client: SyncClient, monkeypatch: pytest.MonkeyPatch, is_first: bool
) -> None:
    if not is_first:
        client.apply(version(1), atomic=True, watch=0)
        monkeypatch.setattr(beginning, "_PROVEN_SECONDS", 0)
    assert cut(cluster, client, version(2)[:2], 2)
    ref = ref_of(client.get("deployment/web"))
    eventually(lambda: read_rollout(client.http._http, ref).is_done)
    with pytest.raises(ReleaseFailed) as caught:
        client.apply(broken(3)[:2], atomic=True, watch=100)
    assert (caught.value.state, image_of(client)) == ("taken-back", "app:2")
    assert client.get("configmap/settings").data.version == "2"


def test_after_a_cut_a_later_edit_is_not_taken_back(cluster: Cluster, client: SyncClient) -> None:
    client.apply(version(1), atomic=True, watch=0)
    assert cut(cluster, client, version(2), 1)
    client.apply(version(3))
    client.wait("deployment/web", lambda each: each.status.observedGeneration == 2 and each.status.replicas == 1)
    with pytest.raises(ReleaseFailed):
        client.apply(broken(4), atomic=True, watch=100)
    assert state(client) == ("3", "app:3", "ClientIP")


def test_a_release_does_not_wait_for_a_dead_process_of_this_host(
    cluster: Cluster, client: SyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as holder:
        with monkeypatch.context() as patched:
            patched.setattr(records, "os", Mock(wraps=os, getpid=lambda: holder.pid))
            assert cut(cluster, client, [settings(1)], 1)
        monkeypatch.setattr(records, "LEASE_SECONDS", 3600)
        with pytest.raises(ReleaseFailed, match="is still running"):
            client.apply(settings(1), atomic=True, timeout=0.5)
    client.apply(settings(1), atomic=True, watch=0)


def test_every_wait_outlasts_an_outage(cluster: Cluster, client: SyncClient) -> None:
    client.apply(version(1), atomic=True, watch=0)
    with SyncClient(cluster.kubeconfig, namespace=client.namespace) as victim:
        wire = victim._client._http.wire = FlakyWire()
        victim.apply(version(2), atomic=True, watch=0.1)
    assert len(wire.places) > 3 and state(client)[0] == "2"


def test_releases_of_the_same_objects_take_turns(client: SyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    client.apply(version(1), atomic=True, watch=0)
    may_end = threading.Event()
    monkeypatch.setattr("knarr.releasing.manifests.ManifestChange.route", lambda change, switch: may_end.wait(120))
    with ThreadPoolExecutor() as pool:
        try:
            first = pool.submit(client.apply, settings(2), atomic=True, watch=0)
            eventually(lambda: client.get("configmap/settings").data.version == "2")
            with pytest.raises(ReleaseFailed, match="is still running"):
                client.apply(version(3), atomic=True, timeout=0.5)
            second = pool.submit(client.apply, settings(4), atomic=True, watch=0)
        finally:
            may_end.set()
        first.result()
        second.result()
    assert state(client) == ("4", "app:1", "None")
