"""Goal: the agent gives the log store the right sources and size, and serves its searches. Method: files in a temporary
directory stand for a runtime's. The store's own rules are tested in rust/knarr-logs."""

import asyncio
import json
import shutil
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import pytest
from knarr._core import LogLabels
from knarr.agent import AgentConfig
from knarr.agent.log_store import search
from knarr.agent.log_store.budget import budget
from knarr.agent.log_store.collector import LogCollector
from knarr.agent.log_store.search import LogSearches, TooManySearches
from knarr.agent.log_store.sources import owners
from knarr.agent.node.pressure import THRESHOLDS, Observation
from knarr.agent.runtime import ContainerState
from knarr.agent.server.logs import format_cri_time
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogSettings

from tests.support.polling import eventually, until

GIB = 1 << 30
POD = {"metadata": {"namespace": "shop", "name": "web", "uid": "u"}, "spec": {"containers": [{"name": "app"}]}}


@pytest.mark.parametrize(
    ("kind", "name", "expected"),
    [
        ("ReplicaSet", "web-5d9f", ("ReplicaSet/web-5d9f", "Deployment/web")),
        ("ReplicaSet", "web", ("ReplicaSet/web",)),
        ("Job", "backup-29970000", ("Job/backup-29970000", "CronJob/backup")),
        ("Job", "backup-20261225", ("Job/backup-20261225",)),
        ("StatefulSet", "db-5d9f", ("StatefulSet/db-5d9f",)),
    ],
)
def test_the_workload_follows_from_the_name_of_the_controller(kind, name, expected):
    references = [{"kind": "Other", "name": "x"}, {"kind": kind, "name": name, "controller": True}]
    metadata = {"creationTimestamp": "2026-12-25T12:00:00Z", "labels": {"pod-template-hash": "5d9f"}}
    assert owners(metadata | {"ownerReferences": references}) == expected
    assert owners(metadata) == ()


@pytest.mark.parametrize(
    ("used", "available", "expected"),
    [(0, 50 * GIB, 2 * GIB), (0, 17 * GIB, GIB), (2 * GIB, 15 * GIB, GIB), (2 * GIB, GIB, 16 << 20)],
)
def test_the_store_shrinks_before_the_disk_reaches_an_eviction_threshold(used, available, expected):
    assert budget(2 * GIB, used, Observation(available, 100 * GIB), THRESHOLDS) == expected


def config(tmp_path, logs):
    return AgentConfig(kubeconfig=tmp_path, node_name="a", node_ip="127.0.0.1", data_dir=tmp_path, logs=logs)


async def records(chunks):
    return [json.loads(line) async for chunk in chunks for line in chunk.split(b"\n") if line]


@pytest.fixture
async def collector(tmp_path):
    made = LogCollector(config(tmp_path, LogSettings()))
    yield made
    await made.close()


def write(tmp_path, *lines):
    path = tmp_path / "agent/logs/shop_web_u/app/0.log"
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.writelines(f"{format_cri_time(time.time())} stdout F {line}\n" for line in lines)


async def test_a_store_that_cannot_open_stops_no_pod_and_catches_up_later(collector, tmp_path):
    write(tmp_path, "early")
    (tmp_path / "agent/log-store").touch()
    await collector.open()
    await collector.expect(POD, "app", 0)
    (only,) = await records(LogSearches(collector, "a").search(LogQuery()))
    assert only["notice"]["message"].startswith("the log store is not open: File exists")

    (tmp_path / "agent/log-store").unlink()
    await collector.open()
    await collector.remove_pod("u")
    line, end = await records(LogSearches(collector, "a").search(LogQuery()))
    assert (line["message"], end, collector.pod_directories()) == ("early", {"end": True}, {})
    assert collector.metrics()["knarr_logs_stored_lines"] == 1


async def test_a_search_warns_while_lines_cannot_be_stored_and_a_removed_store_is_created_again(collector, tmp_path):
    await collector.open()
    shutil.rmtree(tmp_path / "agent/log-store")
    await collector.expect(POD, "app", 0)
    write(tmp_path, "waiting")
    searches = LogSearches(collector, "a")
    await until(lambda: collector.store.stats()["problem"])
    notice, end = await records(searches.search(LogQuery(namespace="other")))
    assert (notice["notice"]["reason"], end) == ("Failing", {"end": True})
    assert "shop" not in notice["notice"]["message"]

    running = asyncio.create_task(collector.run())
    try:
        await until(lambda: collector.store.stats()["lines"])
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert [each["message"] for each in await records(searches.search(LogQuery())) if "time" in each] == ["waiting"]


async def test_a_node_that_collects_nothing_says_so_and_still_removes_files(tmp_path):
    write(tmp_path, "line")
    collector = LogCollector(config(tmp_path, LogSettings(collect=False)))
    await collector.open()
    await collector.remove_pod("u")
    notice, end = await records(LogSearches(collector, "a").search(LogQuery()))
    assert (notice["notice"]["reason"], end) == ("Disabled", {"end": True})
    assert [path.name for path in (tmp_path / "agent").rglob("*")] == ["logs"]


async def test_followers_leave_room_for_searches_until_they_are_too_many(collector, tmp_path, monkeypatch):
    monkeypatch.setattr(search, "SEARCHES_MAX", 1)
    monkeypatch.setattr(search, "FOLLOWERS_MAX", 1)
    await collector.open()
    await collector.expect(POD, "app", 0)
    searches = LogSearches(collector, "a")
    followers = []
    for _ in range(2):
        followers.append(searches.search(LogQuery(follow=True)))
        assert await anext(chunk async for chunk in followers[-1] if chunk != b"\n") == b'{"caughtUp":true}\n'
    with pytest.raises(TooManySearches):
        searches.search(LogQuery())
    await followers.pop().aclose()
    write(tmp_path, "new")
    assert (await records(searches.search(LogQuery())))[0]["message"] == "new"
    assert json.loads(await anext(chunk async for chunk in followers[0] if chunk != b"\n"))["message"] == "new"
    await followers[0].aclose()


class StuckStore:
    """Its calls for the namespace `noisy` are noted, and block until `released` is set."""

    def __init__(self):
        self.released, self.calls = threading.Event(), []

    def block(self, namespace, call):
        if namespace == "noisy":
            self.calls.append(call)
            self.released.wait()

    def stats(self):
        return {"problem": ""}

    def search(self, query):
        return SimpleNamespace(read=lambda: self.block(query.namespace, query.pod))

    def track(self, _path, source, _running):
        self.block(source.namespace, source.labels)

    def close(self):
        self.calls.append("close")


@pytest.fixture
def stuck(collector):
    store = collector.store = StuckStore()
    yield store
    store.released.set()


async def test_a_namespace_has_a_share_of_the_searches_and_those_without_a_client_stop(collector, stuck, monkeypatch):
    monkeypatch.setattr(LogQuery, "compile", lambda query: query)
    monkeypatch.setattr(search, "KEEP_ALIVE_SECONDS", 0.01)
    monkeypatch.setattr(search, "NAMESPACE_SEARCHES_MAX", 4)
    searches = LogSearches(collector, "a")
    noisy = [searches.search(LogQuery(namespace="noisy", pod=pod)) for pod in "abcd"]
    assert [await anext(each) for each in noisy] == [b"\n"] * 4
    with pytest.raises(TooManySearches, match="in the namespace noisy"):
        searches.search(LogQuery(namespace="noisy"))
    assert await records(searches.search(LogQuery(namespace="shop"))) == []

    await until(lambda: stuck.calls)
    for each in noisy:
        await each.aclose()
    stuck.released.set()
    await records(searches.search(LogQuery(namespace="noisy", pod="later")))
    assert stuck.calls == ["a", "later"]


async def test_a_namespace_over_its_cpu_share_waits_once_another_one_searches(collector, stuck, monkeypatch):
    monkeypatch.setattr(LogQuery, "compile", lambda query: query)
    monkeypatch.setattr(search, "KEEP_ALIVE_SECONDS", 0.01)
    monkeypatch.setattr(search, "NAMESPACE_CORES", 1e-9)
    monkeypatch.setattr("knarr.kits.cpu_share.BURST_CPU_SECONDS", 0)
    stuck.released.set()
    searches = LogSearches(collector, "a")
    for namespace, pod in (("noisy", "a"), ("noisy", "b"), ("shop", "c")):
        await records(searches.search(LogQuery(namespace=namespace, pod=pod)))
    delayed = searches.search(LogQuery(namespace="noisy", pod="d"))
    assert await anext(delayed) == b"\n" and stuck.calls == ["a", "b"]
    await delayed.aclose()


async def test_label_changes_neither_queue_up_nor_delay_the_start_of_another_namespaces_pod(collector, stuck):
    container = SimpleNamespace(name="app", attempt=0, state=ContainerState.RUNNING)
    for change in range(10):
        metadata = {"namespace": "noisy", "name": "flood", "uid": "n", "labels": {"n": str(change)}}
        collector.observe(POD | {"metadata": metadata}, [container])
        await until(lambda: stuck.calls)
    await collector.expect(POD, "app", 0)
    stuck.released.set()
    await collector.close()
    assert stuck.calls == [LogLabels({"n": "0"}), LogLabels({"n": "9"}), "close"]


COLLECT = """
import sys, pathlib
from knarr._core import LogStore
from knarr.agent.log_store.sources import LogSource
root = pathlib.Path(sys.argv[1])
store = LogStore(root / "agent/log-store", "a", 1 << 30, 86400)
store.track(root / "agent/logs/shop_web_u/app/0.log", LogSource(namespace="shop", pod="web", uid="u"), True)
store.start()
sys.stdin.read()
"""


async def test_kill_9_while_collecting_loses_and_repeats_no_line(collector, tmp_path):
    def stored_bytes():
        return sum(path.stat().st_size for path in tmp_path.glob("agent/log-store/*.seg"))

    lines = [f"{number} {'x' * 100}" for number in range(200_000)]
    for start in range(0, len(lines), 50_000):
        write(tmp_path, *lines[start : start + 50_000])
        before = stored_bytes()
        command = [sys.executable, "-c", COLLECT, tmp_path]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as process:  # noqa: ASYNC220 - nothing else runs
            eventually(lambda before=before: stored_bytes() > before + 2000, step=0.001)
            process.kill()
    await collector.open()
    await collector.remove_pod("u")
    *found, _ = await records(LogSearches(collector, "a").search(LogQuery()))
    assert [record["message"] for record in found] == lines
