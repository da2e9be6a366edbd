"""Goal: every line reaches its receiver at least once, and a bad line costs no other.
Method: runs the real shipper on a clock that jumps. The store's export and the receiver are stand-ins."""

import asyncio
import json
from collections import Counter

import pytest
from knarr.agent.log_store import shipping
from knarr.agent.log_store.shipping_transports import DeliveryError, RejectedError
from knarr.kits.tasks import TaskHealth, supervise
from knarr.logs.credentials import CredentialsError
from knarr.logs.settings import LogEndpoint, LogSettings

from tests.support.jumping_clock import elapsed, on_jumping_clock, running


class Export:
    """A batch has up to eight lines. A line's namespace is its first letter."""

    def __init__(self, store, _encoding, _tag, saved):
        self._store = store
        self._acknowledged = self._position = int(saved or 0)

    def read(self):
        self._batch = self._store.lines[self._position :][:8]
        self._position += len(self._batch)
        lost, self._store.lost = self._store.lost, 0
        return len(self._batch), lost, self._position < len(self._store.lines)

    def namespace_lines(self):
        return list(Counter(line[0] for line in self._batch).values())

    def encode(self, start, stop, _id):
        return json.dumps(self._batch[start:stop])

    def acknowledge(self):
        has_changed = self._acknowledged != self._position
        self._acknowledged = self._position
        return has_changed

    def rewind(self):
        self._position = self._acknowledged

    def saved_positions(self):
        self._store.saves += 1
        return str(self._acknowledged).encode()


class Scene:
    """It is the store and the receiver, which rejects a batch with a `!`."""

    def __init__(self, directory):
        self.directory = directory
        self.lines = []
        self.received = []
        self.errors = []
        self.sent_at = []
        self.lost = self.closes = self.saves = self.discards = 0
        self.health = TaskHealth()

    def shipping(self):
        self.shipper = shipping.Shipper(self, LogEndpoint("forward://logs"), "forward", self, self.directory)
        return running(supervise("logs", self.shipper.run, health=self.health))

    async def send(self, body, _id):
        self.sent_at.append(round(elapsed()))
        if self.errors:
            raise self.errors.pop(0)
        if "!" in body:
            raise RejectedError("400")
        self.received += json.loads(body)
        return self.discards

    async def close(self):
        self.closes += 1

    def counters(self):
        """Sent, rejected and lost lines; failures; whether it fails now."""
        return list(self.shipper.counters().values())

    def failure(self):
        return next((each.reason for each in self.health.failures.values()), "")


@pytest.fixture
def scene(tmp_path, monkeypatch):
    monkeypatch.setattr(shipping, "LogExport", Export)
    monkeypatch.setattr(shipping.random, "uniform", max)
    monkeypatch.setattr("os.fsync", lambda _: None)
    return Scene(tmp_path / "shipping")


@on_jumping_clock
async def test_a_restart_continues_at_the_saved_position_or_from_the_start(scene):
    scene.lines = [f"a{number}" for number in range(20)]
    scene.lost = 3
    async with scene.shipping():
        assert (scene.received, scene.counters(), scene.saves) == (scene.lines, [20, 0, 3, 0, 0], 1)
        await asyncio.sleep(20)
        assert (scene.saves, len(scene.sent_at)) == (2, 3)
        for line in ("b", "c"):
            scene.lines.append(line)
            await asyncio.sleep(1)
    async with scene.shipping():
        assert (scene.received, scene.closes) == (scene.lines, 1)
    next(scene.directory.iterdir()).write_text("damaged")
    async with scene.shipping():
        assert (scene.received, scene.saves) == (scene.lines * 2, 5)


@on_jumping_clock
async def test_a_failed_batch_is_sent_again_later_and_later(scene):
    scene.lines = ["a"]
    scene.errors = [DeliveryError("down"), CredentialsError("no key"), DeliveryError("busy", 10)]
    async with scene.shipping():
        assert (scene.failure(), scene.counters()) == ("down", [0, 0, 0, 1, 1])
        await asyncio.sleep(17.5)
        assert (scene.received, scene.closes, scene.failure()) == (["a"], 3, "")
        scene.lines.append("b")
        scene.errors = [DeliveryError("down")]
        await asyncio.sleep(5)
    assert scene.sent_at == [0, 1, 3, 17, 18, 19]


@pytest.mark.parametrize(
    ("splits", "lines", "received", "requests"),
    [(256, "a1 a2 a! a4", "a1 a2 a4", 6), (1, "a! a2 a3 a! b1 b2 b3 b!", "b1 b2", 10), (256, "a!", "", 2)],
)
@on_jumping_clock
async def test_only_bad_lines_are_dropped_or_their_neighbours_in_the_namespace(
    scene, monkeypatch, splits, lines, received, requests
):
    monkeypatch.setattr(shipping, "_SPLITS_MAX", splits)
    scene.lines = lines.split()
    async with scene.shipping():
        assert (scene.received, len(scene.sent_at)) == (received.split(), requests)
        assert scene.counters()[:2] == [len(scene.received), len(scene.lines) - len(scene.received)]
        await asyncio.sleep(59)
        assert scene.failure() == "it rejects some lines: 400"
        await asyncio.sleep(2)
        assert scene.failure() == ""


@on_jumping_clock
async def test_a_receiver_that_rejects_everything_loses_nothing_and_a_full_disk_stops_nothing(scene):
    scene.lines = ["a", "b"]
    scene.errors = [RejectedError("400")] * 2
    async with scene.shipping():
        scene.directory.touch()
        await asyncio.sleep(2)
        assert scene.received == scene.lines and scene.failure().startswith("its position cannot be saved")
        scene.lines.append("c")
        scene.discards = 9
        await asyncio.sleep(2)
    assert scene.counters()[:2] == [2, 1]


def test_each_receiver_gets_its_protocol_and_its_own_position(tmp_path):
    forward = tuple(map(LogEndpoint, ("http://a", "http://b/own", "forward://c")))
    shippers = shipping.create_shippers(None, LogSettings(store=LogEndpoint("http://a"), forward=forward), tmp_path)
    urls = [getattr(each._transport, "_url", None) for each in shippers]
    assert urls == ["http://a/insert/opentelemetry/v1/logs", "http://a/v1/logs", "http://b/own", None]
    assert len({each._path for each in shippers}) == 4
