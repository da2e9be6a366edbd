"""Goal: the store hears of each log once, and has its last lines before anything removes it.
Method: the store is a stand-in that notes its calls, which run at once and not in threads."""

import asyncio
import re
from concurrent.futures import Future
from types import SimpleNamespace as Fake

import pytest
from knarr._core import LogFilter
from knarr.agent.log_store import collector
from knarr.agent.runtime import ContainerState
from knarr.kits.tasks import TaskHealth, supervise
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogEndpoint, LogSettings

from tests.support.jumping_clock import on_jumping_clock, running
from tests.support.polling import until
from tests.unit.agent.node.fakes import Steps, config_in, container, worker

POD = worker("web").pod


class Store:
    def __init__(self):
        self.steps = Steps()
        self.problem = ""
        for name in ("start", "close", "flush", "forget", "set_max_bytes"):
            setattr(self, name, self.steps.of(name))

    def open(self, *_):
        return self.steps.of("open", self)()

    def track(self, _path, source, is_running):
        self.steps.append(f"{'follow' if is_running else 'ended'} {source.container or source.component}")

    def finish(self, path):
        self.steps.append("finish" if path.exists() else "finish too late")

    def stats(self):
        return {"bytes": 1, "lines": 2, "dropped": {"full": 3}, "problem": self.problem}


class InlineThreads:
    def __init__(self, *_, **__):
        self.is_shut_down = False

    def submit_for(self, _namespace, call):
        result = Future()
        result.set_result(call())
        return result

    def shutdown(self, wait):
        self.is_shut_down = True


@pytest.fixture
def store(tmp_path, monkeypatch):
    store = Store()
    (tmp_path / "agent").mkdir()
    monkeypatch.setattr(collector, "_open_store", store.open)
    monkeypatch.setattr(collector, "FairThreads", InlineThreads)
    return store


def write_logs(config, *names, directory="shop_web_uid-web"):
    for name in names:
        (path := config.logs_dir / directory / name).parent.mkdir(parents=True, exist_ok=True)
        path.touch()


def files(config):
    return sorted(path.name for path in config.logs_dir.rglob("*.log*"))


@on_jumping_clock
async def test_a_log_is_followed_ended_stored_and_only_then_removed(tmp_path, store):
    config = config_in(tmp_path, logs=LogSettings(), own_logs={"agent": tmp_path / "agent.log"})
    logs = collector.LogCollector(config)
    await logs.open()
    await logs.open()
    await logs.expect(POD, "c", 0)
    logs.observe(POD, [container("c")])
    assert store.steps.take() == ["open", "follow agent", "start", "follow c"]
    write_logs(config, "c/0.log", "c/0.log.1.gz", "c/1.log")
    write_logs(config, "c/2.log", directory="shop_other_uid-other")
    await logs.flush(config.logs_dir / "shop_web_uid-web/c/0.log")
    async with logs.removing(POD, [container("c", ContainerState.EXITED)]):
        assert store.steps.take() == ["flush", "ended c", "finish"]
    assert (store.steps.take(), files(config)) == (["forget"], ["1.log", "2.log"])
    logs.observe(POD, [container("c", ContainerState.EXITED)])
    await logs.finish_pod("uid-web")
    await logs.remove_pod("uid-web")
    await logs.remove_pod("uid-web")
    assert (store.steps.take(), files(config)) == (["ended c", "finish", "finish", "forget"], ["2.log"])
    assert list(logs.metrics().values()) == [1, 2, 3]
    await logs.close()
    assert (store.steps, logs.metrics(), logs._queue.is_shut_down, logs._draining.is_shut_down) == (
        ["close"],
        {},
        True,
        True,
    )


@pytest.mark.parametrize(
    "settings", [{}, {"logs": LogSettings(collect=False)}, {"logs": LogSettings(), "runtime": "hollow"}]
)
@on_jumping_clock
async def test_nothing_is_tracked_or_shipped_without_being_asked_for(tmp_path, store, settings):
    logs = collector.LogCollector(config_in(tmp_path, **settings))
    await logs.open()
    await logs.expect(POD, "c", 0)
    await logs.ship()
    assert (store.steps, logs._pods) == (["open", "start"] if "runtime" in settings else [], {})


@pytest.mark.parametrize("receiver", [{"store": LogEndpoint("http://a")}, {"forward": (LogEndpoint("http://a"),)}])
@on_jumping_clock
async def test_a_store_that_fails_is_reported_and_shipping_waits_for_it(tmp_path, store, monkeypatch, receiver):
    shipper = Fake(name="a", run=store.steps.awaited("ship"))
    monkeypatch.setattr(
        "knarr.agent.log_store.shipping.create_shippers", lambda opened, *_: [shipper] * (opened is store)
    )
    store.steps.failures["open"] = [OSError("read-only")]
    health = TaskHealth()
    logs = collector.LogCollector(config_in(tmp_path, logs=LogSettings(**receiver)))
    async with running(supervise("logs", logs.run, health=health)), running(logs.ship()):
        assert health.failures["logs"].reason == "logs are not stored: read-only"
        await asyncio.sleep(11)
        assert health.failures == {} and {"set_max_bytes", "ship"} <= set(store.steps)
        store.problem = "full"
        await asyncio.sleep(5)
        assert health.failures["logs"].reason == "logs are not stored: full"


def test_the_last_lines_are_stored_only_where_there_is_a_store(tmp_path, store):
    config = config_in(tmp_path)
    config.logs_dir.mkdir()
    collector.collect_last_lines(config)
    config.log_store_dir.mkdir()
    collector.collect_last_lines(config)
    assert store.steps == ["open", "finish", "close"]


async def test_logs_that_are_removed_while_the_store_cannot_be_opened_leave_a_gap(tmp_path):
    """This test has the real store, and a second agent finds the gaps."""
    config = config_in(tmp_path, logs=LogSettings())
    config.log_store_dir.parent.mkdir()
    config.log_store_dir.touch()
    write_logs(config, "c/0.log", "d/0.log", "silent/0.log")
    for name in ("c", "d"):
        (config.logs_dir / "shop_web_uid-web" / name / "0.log").write_text("a line\n")
    logs = collector.LogCollector(config)
    await logs.open()
    async with logs.removing(POD, [container("c", ContainerState.EXITED)]):
        pass
    await logs.finish_pod("uid-web")
    await logs.remove_pod("uid-web")
    assert files(config) == []

    config.log_store_dir.unlink()
    logs = collector.LogCollector(config)
    async with running(logs.run()):
        await until(lambda: logs.metrics().get('knarr_logs_dropped_lines_total{reason="DiskFull"}') == 2)
        records, _ = logs.store.search(LogFilter(LogQuery(namespace="shop", workload="Deployment/web"))).read()
    await logs.close()
    assert re.findall(rb"some lines of (\S+) were lost", records) == [b"shop/web/c", b"shop/web/d"]
    assert not list(tmp_path.rglob("log-gaps.json"))
