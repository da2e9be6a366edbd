"""Goal: the controllers do little for each of many healthy nodes. Method: counts of woken keys, of reads of all Nodes,
and of the watches of a master that leads and stops leading."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import knarr.controllers
import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.follow import Follower
from knarr.client.resources import LEASES, NODES, PODS
from knarr.controllers import load
from knarr.controllers.runtime import main
from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.workloads._daemonset.nodes import Node

from tests.support.polling import until
from tests.unit.controllers.support import World


def node(name: str, heartbeat: str = "", **labels: str) -> dict[str, Any]:
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": heartbeat}
    return {"metadata": {"name": name, "labels": labels}, "status": {"conditions": [ready]}}


def test_a_healthy_node_and_its_pods_wake_no_controller() -> None:
    world = World(*load(None))
    for name in "abc":
        world.put(NODES, node(name))
        world.put(PODS, {"metadata": {"name": name, "namespace": "n"}, "spec": {"nodeName": name}})
    assert world.told() == []


def test_a_node_is_read_again_only_after_a_change_of_a_declared_field() -> None:
    world, summarize = World(*load(None)), Mock(side_effect=lambda row: row.labels["disk"])

    def read() -> tuple[Any, int]:
        return from_all_rows(world.views["daemonset"], Node, summarize, sorted), summarize.call_count

    world.put(NODES, node("a", disk="hdd"))
    assert read() == (["hdd"], 1)
    world.put(NODES, node("a", "2026-01-01T00:00:00Z", disk="hdd"))
    world.put(NODES, node("b", disk="tape"))
    assert read() == (["hdd", "tape"], 2)
    world.put(NODES, node("a", disk="ssd"))
    assert read() == (["ssd", "tape"], 3)
    world.remove(NODES, "", "a")
    assert read() == (["tape"], 3)
    world.put(NODES, node("broken"))
    world.put(NODES, node("c", disk="hdd"))
    with pytest.raises(KeyError):
        read()
    world.remove(NODES, "", "broken")
    assert read()[0] == ["hdd", "tape"]


def test_no_reconcile_reads_all_nodes_itself() -> None:
    files = Path(knarr.controllers.__file__).parent.rglob("*.py")
    assert [file.name for file in files if "Node].all()" in file.read_text()] == []


def test_only_the_leader_watches_leases_and_lists_them_in_each_term(monkeypatch: pytest.MonkeyPatch) -> None:
    watched, follow = set[object](), Follower.run

    async def record(follower: Follower) -> None:
        watched.add(follower.resource)
        try:
            await follow(follower)
        finally:
            watched.remove(follower.resource)

    async def check(cluster: Cluster) -> None:
        terms, stop, hooks = asyncio.Queue[tuple[int, int]](), asyncio.Event(), Hooks()
        monkeypatch.setattr(main.Leadership, "_poll", lambda *_: terms.get())
        names = ("node_lifecycle", "taint_eviction")
        config = main.RunConfig(cluster.kubeconfig, controllers=names, beside_server=True, own_accounts=False)
        serving = asyncio.create_task(main.serve(config, stop, hooks))
        async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
            await client.create(NODES, {"metadata": {"name": "a"}})
            for term in (1, 2):
                await until(lambda: watched == {NODES, PODS})
                await client.create(LEASES, {"metadata": {"name": f"before-{term}"}}, "default")
                before = hooks.metrics.of("node-lifecycle").reconciles
                terms.put_nowait((term, 0))
                await until(lambda before=before: hooks.metrics.of("node-lifecycle").reconciles > before)
                assert hooks.sources[LEASES].meta.get("default", f"before-{term}")
                terms.put_nowait((0, 0))
        stop.set()
        await serving
        assert hooks.metrics.of("taint-eviction").reconciles == 0

    with Cluster(controllers=()) as cluster:
        monkeypatch.setattr(Follower, "run", record)
        asyncio.run(check(cluster))
