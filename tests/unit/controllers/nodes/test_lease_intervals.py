"""Goal: a live node is never taken for dead, and a dead one is noticed in time, whatever interval the masters announce.
Method: the agent's renewals and the node lifecycle controller run together on a clock that jumps. A seed decides when
the interval and the leader change, which requests fail, and when agents restart."""

import asyncio
import math
import random
import time
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from knarr.agent.node import lease
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import LEASES, NODES
from knarr.controllers.nodes import node_lifecycle
from knarr.controllers.runtime.declare import bind_views
from knarr.conventions import node_leases

from tests.support.jumping_clock import elapsed, on_jumping_clock, running
from tests.support.memory_api import MemoryApi
from tests.unit.controllers.support import World

NAME = "node-lifecycle"
NODES_UP_TO_20_000 = (3, 5_001, 10_001, 20_000)
SIZES = (*NODES_UP_TO_20_000, 25_001, 50_000)


class Masters(MemoryApi):
    """The API for the agents, the announcement that they hear, and the leading controller."""

    def __init__(self, monkeypatch, nodes=3, level=node_leases.FEATURE_LEVEL):
        super().__init__()
        self.nodes, self.level = nodes, level
        self.world = World(node_lifecycle.CONTROLLER)
        self.is_down = False
        self.is_follower_down = False  # The agents use it, and the controller notices nothing.
        self.hanging = set()  # The next request of each of these nodes times out.
        self.lost_at = {}
        self.reconciled = set()
        self.elect()
        monkeypatch.setattr(lease, "HttpClient", lambda *_, **__: self)
        monkeypatch.setattr(lease, "stretch", float)
        respond = self.world.respond
        self.world.respond = lambda question: ConnectionFailed("down") if self.is_down else respond(question)

    def lease_interval(self):
        return node_leases.announced_interval(self.nodes, self.level, None, node_leases.USUAL_GRACE_SECONDS)

    def elect(self):
        """A new leader remembers nothing."""
        self.world.views[NAME] = bind_views(node_lifecycle.CONTROLLER, self.world.sources, None)
        self.timers = {"/": 0.0}

    async def before(self, verb, resource, name):
        if name in self.hanging:
            self.hanging.remove(name)
            await asyncio.sleep(lease.REQUEST_SECONDS)
            raise ConnectionFailed("timed out")
        if self.is_down or self.is_follower_down:
            raise ConnectionFailed("down")
        await super().before(verb, resource, name)

    def _announce(self, resource, before, after):
        super()._announce(resource, before, after)
        if after:
            self.world.put(resource, after)
        else:
            self.world.remove(resource, node_leases.NAMESPACE, before["metadata"]["name"])

    def agent(self, name, is_old=False):
        """is_old: it ignores the announcement, like a kubelet or an agent of release 0.5."""
        if (NODES, "", name) not in self.world.objects:
            ready = {"type": "Ready", "status": "True"}
            self.world.put(NODES, {"metadata": {"name": name}, "status": {"conditions": [ready]}})
        config = SimpleNamespace(node_name=name, node_ip="10.0.0.1", _forwarder=None if is_old else self)
        heartbeat = lease.Heartbeat(config, lambda: "uid")
        heartbeat._progress_at = math.inf
        return running(heartbeat._keep_renewing(SimpleNamespace(connection=None, transport=None)))

    def age_of(self, name):
        renewed = self.find(LEASES, name, node_leases.NAMESPACE)["spec"]["renewTime"]
        return time.time() - datetime.fromisoformat(renewed).timestamp()

    async def run(self):
        while True:
            self.world.now = datetime.fromtimestamp(time.time(), UTC)
            due = {key for key, at in self.timers.items() if at <= elapsed()}
            for key in sorted(due | {key for _, key in self.world.told()}):
                self.reconciled.add(key)
                plan = self.world.step(NAME, key)
                self.timers[key] = elapsed() + (plan.requeue_after or math.inf)
                if plan.writes:
                    self.lost_at.setdefault(key[1:], elapsed())
            if not self.world.told_any():
                await asyncio.sleep(min(self.timers.values()) - elapsed() + 1e-3)


@pytest.fixture(autouse=True)
def time_in_nanoseconds(monkeypatch):
    """The jumping clock leaves this function alone."""
    clock = SimpleNamespace(time_ns=lambda: int(time.time() * 1e9), monotonic=lambda: time.monotonic())
    monkeypatch.setattr(lease, "time", clock)


async def disturb(masters, chance, names):
    """One event that must cost no node."""
    match chance.choice(["size", "size", "leader", "restart", "outage", "follower", "timeout", "deletion"]):
        case "size":
            masters.nodes = chance.choice(SIZES)
        case "leader":
            masters.elect()
        case "restart" | "outage" as event:
            masters.is_down = True
            await asyncio.sleep(chance.uniform(1, 150))
            masters.is_down = False
            if event == "restart":
                masters.elect()
            await asyncio.sleep(lease.RETRY_SECONDS)
        case "follower":
            masters.is_follower_down = True
            await asyncio.sleep(chance.uniform(1, 17))
            masters.is_follower_down = False
            await asyncio.sleep(lease.RETRY_SECONDS)
        case "timeout":
            masters.hanging.update(names)
            await asyncio.sleep(80)
        case "deletion":
            masters.remove(LEASES, chance.choice(names), node_leases.NAMESPACE)
            await asyncio.sleep(65)


@pytest.mark.parametrize("seed", range(12))
@on_jumping_clock
async def test_only_a_dead_node_is_lost_and_in_time(seed, monkeypatch):
    chance, masters = random.Random(seed), Masters(monkeypatch)
    async with running(masters.run()), masters.agent("old", is_old=True), masters.agent("a"), AsyncExitStack() as host:
        await host.enter_async_context(masters.agent("b"))
        for _ in range(25):
            await asyncio.sleep(chance.uniform(0, 70))
            await disturb(masters, chance, ["a", "b", "old"])
            if chance.random() < 0.2:
                await host.aclose()
                await host.enter_async_context(masters.agent("b"))
        masters.nodes = SIZES[seed % len(SIZES)]
        await asyncio.sleep(chance.uniform(100, 160))
        assert masters.lost_at == {}
        await host.aclose()
        renewed_at = elapsed() - masters.age_of("b")
        await asyncio.sleep(200)
    assert list(masters.lost_at) == ["b"]
    earliest = 50 if masters.nodes in NODES_UP_TO_20_000 else 100
    assert earliest <= masters.lost_at["b"] - renewed_at < earliest + 6


@on_jumping_clock
async def test_a_dead_node_of_release_0_5_keeps_its_grace_period_in_a_large_cluster(monkeypatch):
    masters = Masters(monkeypatch, nodes=50_000)
    async with running(masters.run()), masters.agent("a"):
        async with masters.agent("old", is_old=True):
            await asyncio.sleep(200.5)
        await asyncio.sleep(100)
    assert list(masters.lost_at) == ["old"] and 250 <= masters.lost_at["old"] < 256


@pytest.mark.parametrize(
    ("nodes", "level", "renewals"), [(5_000, 7, 60), (20_000, 7, 20), (50_000, 7, 10), (50_000, 6, 60)]
)
@on_jumping_clock
async def test_a_large_cluster_has_fewer_renewals_and_reconciles_no_healthy_node(nodes, level, renewals, monkeypatch):
    """At level 6, a controller of release 0.5 may lead, or the cluster may go back to that release."""
    masters = Masters(monkeypatch, nodes, level)
    async with masters.agent("a"), running(masters.run()):
        await asyncio.sleep(65)
        masters.changes.clear()
        masters.reconciled.clear()
        await asyncio.sleep(600)
    assert (len(masters.changes), masters.reconciled) == (renewals, {"/"})


@on_jumping_clock
async def test_nodes_that_renew_together_spread_over_a_longer_interval(monkeypatch):
    masters = Masters(monkeypatch)
    async with AsyncExitStack() as stack:
        for number in range(60):
            await stack.enter_async_context(masters.agent(f"n{number}"))
        masters.nodes = 50_000
        await asyncio.sleep(100)
        counts = []
        for _ in range(6):
            masters.changes.clear()
            await asyncio.sleep(10)
            counts.append(len(masters.changes))
    assert sum(counts) == 60 and max(counts) <= 20
