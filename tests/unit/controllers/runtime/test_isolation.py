"""Goal: one bad object costs only itself, and gets an Event. Method: a cluster in this process, with a controller that
fails in a different way for each object, and a custom kind that cannot be listed."""

import asyncio
from datetime import datetime
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from knarr import Cluster
from knarr.client.protocol import Resource
from knarr.client.resources import CONFIG_MAPS
from knarr.controllers.runtime.declare import Controller, Meta, Views, Watch
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.sources import CatalogSources
from knarr.controllers.runtime.wakes import Itself

from tests.support.clusters import eventually, free_port
from tests.support.operators import in_production


class Panic(BaseException):
    """Like a panic in the core."""


def reconcile(_views: Views, key: str, _now: datetime) -> Plan:
    namespace, name = key.split("/")
    if namespace != "default":
        return Plan()
    if name == "panics":
        raise Panic("index out of bounds")
    data = {"good": {"seen": "yes"}, "unencodable": {"seen": object()}, "invalid": {"no key": ""}}[name]
    return Plan([Write("patch", CONFIG_MAPS, namespace, name, {"data": data})])


def warned(cluster: Cluster, reason: str) -> set[str]:
    events = cluster.client.list("events")
    return {event.involvedObject.name for event in events if (event.type, event.reason) == ("Warning", reason)}


def create_config_map(cluster: Cluster, **metadata: object) -> None:
    cluster.client.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})


def test_a_failing_key_gets_an_event_and_the_others_are_reconciled() -> None:
    watches = (Watch(CONFIG_MAPS, Meta, (Itself(),)),)
    controller = Controller("faulty", "generic-garbage-collector", watches, (), reconcile, workers=1)
    bad = {"raises", "panics", "unencodable", "invalid"}
    with Cluster(controllers=()) as cluster, in_production(cluster, controller):
        for name in bad:
            create_config_map(cluster, name=name)
        eventually(lambda: warned(cluster, "ReconcileFailed") == bad)
        create_config_map(cluster, name="good")
        eventually(lambda: cluster.client.get("configmap", "good").get("data") == {"seen": "yes"})


def test_a_kind_that_cannot_be_listed_does_not_stop_garbage_collection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # knarr lists metadata even if the conversion webhook is down. A list of whole objects fails.
    monkeypatch.setattr("knarr.controllers.runtime.sources.METADATA_ONLY", "application/json")
    schema = {"served": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    closed = {"url": f"https://127.0.0.1:{free_port('127.0.0.1')}/"}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "boats.sea.example"},
        "spec": {
            "group": "sea.example",
            "scope": "Namespaced",
            "names": {"plural": "boats", "kind": "Boat"},
            "versions": [{"name": "v1", "storage": True, **schema}, {"name": "v2", "storage": False, **schema}],
            "conversion": {
                "strategy": "Webhook",
                "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": closed},
            },
        },
    }
    gone = {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "0"}]}
    with Cluster(tmp_path / "data", controllers=("serviceaccount",)) as cluster:
        cluster.client.create(definition)
        cluster.client.wait("crd/boats.sea.example", "condition=Established", timeout=60)
        cluster.client.create({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "b", **gone}})
        create_config_map(cluster, name="dependent", **gone)
    with Cluster(tmp_path / "data") as cluster:
        cluster.client.wait("configmap/dependent", "delete", timeout=60)
        eventually(lambda: warned(cluster, "ListFailed") == {"boats.sea.example"})
        repaired = cluster.client.get("crd", "boats.sea.example")
        repaired["spec"]["conversion"] = {"strategy": "None"}
        cluster.client.update(repaired)
        eventually(lambda: cluster.client.list("boats.v1.sea.example") == [])


async def test_the_catalog_keeps_the_views_of_an_aggregated_api_that_is_down() -> None:
    boats, removed = Resource("sea.example", "v1", "boats", "Boat"), Resource("air.example", "v1", "kites", "Kite")
    client = AsyncMock()
    client.request.return_value = (
        '{"items": [{"metadata": {"name": "sea.example"}, "versions": [{"version": "v1", "freshness": "Stale"}]}]}'
    )
    sources = CatalogSources(client, {boats: Mock()}, Mock(), Mock(), Mock(), AsyncMock())
    sources.catalog.entries = {boats: Mock(), removed: Mock()}
    async with asyncio.TaskGroup() as group:
        running = group.create_task(sources.run())
        await sources.synced.wait()
        running.cancel()
    assert (list(sources.catalog.entries), sources.catalog.unlisted, sources.catalog.complete) == ([boats], [], False)
    assert list(sources.catalog.former) == [("air.example", "Kite")]
