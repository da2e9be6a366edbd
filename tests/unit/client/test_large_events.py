"""Goal: the large objects of one namespace delay no other events, and their last state always arrives. Method: the
events of a real server and hand-made ones, fed to a paced sink."""

import asyncio
import json
from typing import Any

import pytest
from knarr import Cluster
from knarr.client import HttpClient, informer, large_events
from knarr.client.informer import ObjectSink
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.large_events import LARGE_BYTES, decode_header
from knarr.client.resources import PODS
from knarr.client.wire import split_lines

from tests.support.polling import until


def event(kind: str, namespace: str, name: str, version: int, size: int = LARGE_BYTES) -> bytes:
    metadata = {"name": name, "namespace": namespace, "uid": "u", "resourceVersion": str(version)}
    body = {"type": kind, "object": {"metadata": metadata, "data": "x" * size}}
    return json.dumps(body, separators=(",", ":")).encode() + b"\n"


def paced_sink() -> tuple[ObjectSink, Any, list[int]]:
    versions: list[int] = []
    sink = ObjectSink(lambda _kind, item, _before: versions.append(int(item["metadata"]["resourceVersion"])))
    return sink, sink.enable_pacing(), versions


async def test_a_namespace_over_its_share_delays_only_its_large_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_events, "CPU_SHARE", 1e-9)
    monkeypatch.setattr(large_events, "BURST_CPU_SECONDS", 0)
    sink, waiting, versions = paced_sink()
    sink.chunk(event("ADDED", "a", "large", 1))
    await until(lambda: versions)
    assert sink.chunk(event("MODIFIED", "a", "large", 2)) == "2"
    sink.chunk(event("ADDED", "a", "small", 3, size=1) + event("ADDED", "b", "large", 4))
    await until(lambda: 4 in versions)
    sink.chunk(event("DELETED", "a", "large", 5))
    assert versions == [1, 3, 4, 5]
    waiting.pause()


@pytest.mark.parametrize(
    ("kind", "size", "expected"),
    [("MODIFIED", LARGE_BYTES, [2, 3]), ("MODIFIED", 1, [2, 3]), ("DELETED", LARGE_BYTES, [3]), ("list", 0, [3])],
)
async def test_a_waiting_event_never_follows_a_newer_state(kind: str, size: int, expected: list[int]) -> None:
    sink, _, versions = paced_sink()
    sink.chunk(event("ADDED", "a", "first", 1))
    if kind == "list":
        sink.begin()
    else:
        sink.chunk(event(kind, "a", "first", 2, size))
    sink.chunk(event("ADDED", "a", "last", 3))
    await until(lambda: 3 in versions)
    assert versions == expected


async def test_waiting_events_survive_a_pause() -> None:
    sink, waiting, versions = paced_sink()
    sink.chunk(event("ADDED", "a", "large", 1))
    waiting.pause()
    await asyncio.sleep(0.01)
    assert not versions
    waiting.resume()
    await until(lambda: versions == [1])


async def test_the_server_writes_fields_in_the_order_that_the_sink_expects() -> None:
    metadata = {"annotations": {"a": "x" * LARGE_BYTES}, "generateName": "large-"}
    with Cluster() as cluster:
        async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
            pod = {"spec": {"containers": [{"name": "c", "image": "i"}]}, "metadata": metadata}
            created = await client.create(PODS, pod, "default")
            assert informer._ITEMS_START.match((await client.request("GET", PODS.path("default"))).decode())
            header = decode_header(
                await anext(split_lines(client.stream(PODS.path("default"), params={"watch": "true"})))
            )
    assert header and header["object"]["metadata"]["name"] == created["metadata"]["name"]


def test_a_handler_that_changes_its_object_does_not_lose_the_revision() -> None:
    sink = informer.VersionSink(lambda _key, item: item.clear() if item else None)
    assert sink.chunk(event("ADDED", "a", "small", 7, size=1)) == "7"
