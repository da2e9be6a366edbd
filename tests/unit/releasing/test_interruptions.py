"""Goal: wherever a release is cut off, the next run completes it, and a failure or an undo leads back to what worked
before the first run. Method: a wire that dies at its nth write, for each n."""

from __future__ import annotations

import itertools
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.wire import Blocking
from knarr.releasing import ReleaseFailed, records
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster

from tests.support.plans import Object, service
from tests.support.polling import eventually
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import exiting, image_of, settings, web

cluster = atomic.cluster
client = atomic.client


class DyingWire(Blocking):
    """Its last write reaches the server. After that no request does, as after a kill."""

    def __init__(self, writes: int, error: Callable[[], BaseException]) -> None:
        self.left = writes
        self._error = error

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        if not self.left:
            raise self._error()
        result = await super().do(method, *arguments, **options)
        if arguments[0] != "GET" and not any(
            each in arguments[1] for each in ("dryRun", "reviews", "/knarr/", "leases")
        ):
            self.left -= 1
            if not self.left:
                raise self._error()
        return result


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


def lost_connection() -> BaseException:
    return ConnectionFailed("connection reset")


@pytest.fixture(autouse=True)
def short_leases(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    if "cut" in request.node.name:
        monkeypatch.setattr(records, "LEASE_SECONDS", 1)
        monkeypatch.setattr("knarr.releasing.switching.OUTAGE_SECONDS_MAX", 0)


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
    wire = DyingWire(writes, lost_connection)
    with SyncClient(cluster.kubeconfig, namespace=client.namespace) as victim:
        victim._client._http.wire = wire
        with pytest.raises(ReleaseFailed) as caught:
            victim.apply(objects, atomic=True, watch=watch)
    assert wire.left or f"`knarr undo {caught.value.entry}`" in caught.value.hint
    return not wire.left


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


def test_after_a_cut_a_later_edit_is_not_taken_back(cluster: Cluster, client: SyncClient) -> None:
    client.apply(version(1), atomic=True, watch=0)
    assert cut(cluster, client, version(2), 1)
    client.apply(version(3))
    client.wait("deployment/web", lambda each: each.status.observedGeneration == 2 and each.status.replicas == 1)
    with pytest.raises(ReleaseFailed):
        client.apply(broken(4), atomic=True, watch=100)
    assert state(client) == ("3", "app:3", "ClientIP")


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
