"""Goal: a new leader handles recent changes first, and misses no key. Method: a runner over a filled view, and the
background requests of a real server."""

import asyncio
import json
from datetime import datetime
from typing import Any, cast

import pytest
from knarr import Cluster
from knarr._core import View
from knarr.client import ApiError, HttpClient, load_kubeconfig
from knarr.client.resources import CONFIG_MAPS
from knarr.controllers.runtime.backlog import IMMEDIATE_KEYS, work_off
from knarr.controllers.runtime.declare import META_PATHS, Controller, Identity, Views, Watch, subscribe
from knarr.controllers.runtime.metrics import Metrics
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.runner import Runner
from knarr.controllers.runtime.shares import NamespaceThrottle
from knarr.controllers.runtime.sources import Source
from knarr.controllers.runtime.wakes import Itself

from tests.support.polling import until

NO_CLIENT = cast(Any, None)


def test_recent_and_new_changes_overtake_the_backlog_and_each_key_comes_once() -> None:
    source, seen = Source(NO_CLIENT, CONFIG_MAPS, View(META_PATHS)), list[int]()

    def put(name: int, revision: int) -> None:
        meta = {"name": str(name), "uid": str(name), "resourceVersion": str(revision)}
        source.view.chunk(json.dumps({"type": "ADDED", "object": {"metadata": meta}}).encode() + b"\n")

    def reconcile(_views: Views, key: str, _now: datetime) -> Plan:
        seen.append(int(key[1:]))
        return Plan()

    async def check() -> None:
        controller = Controller("c", "c", (Watch(CONFIG_MAPS, Identity, (Itself(fields=("*",)),)),), (), reconcile)
        runner = Runner(controller, Views({}), {CONFIG_MAPS: source}, NO_CLIENT, Metrics(), shares=NamespaceThrottle())
        for _, subscription, wakes in subscribe(controller, {CONFIG_MAPS: source.view}):
            runner.connect(source, subscription, wakes)
        put(7, 1001)
        source.dispatch()
        source.informer.synced.set()
        running = asyncio.create_task(runner.run())
        await until(runner.queue.idle)
        assert sorted(seen) == [7, *range(1000 - IMMEDIATE_KEYS, 1000)]
        await work_off([runner.backlog])
        await until(runner.queue.idle)
        assert sorted(seen) == list(range(1000))
        running.cancel()

    for number in range(1000):
        put(number, number + 1)
    asyncio.run(check())


def test_a_background_list_and_watch_deliver_everything() -> None:
    async def check(cluster: Cluster) -> None:
        async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:

            async def create(names: range) -> None:
                for name in names:
                    data = {"text": "x" * (200_000 if name % 100 == 0 else 1)}
                    await client.create(CONFIG_MAPS, {"metadata": {"name": f"c{name}"}, "data": data}, "default")

            source = Source(client, CONFIG_MAPS, View(META_PATHS), namespace="default", query="background=true")
            keys, subscription = set[str](), source.view.subscribe("itself", [])
            source.view.set_lazy(subscription)
            source.read(subscription, keys.update)
            await create(range(120))
            async with source.running():
                await source.informer.synced.wait()
                await create(range(120, 600))
                await until(lambda: len(keys) == 600)
            with pytest.raises(ApiError, match="background must be true or follower"):
                await client.request("GET", CONFIG_MAPS.path("default"), params={"background": "yes"})

    with Cluster(controllers=()) as cluster:
        asyncio.run(check(cluster))
