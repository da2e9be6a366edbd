"""Goal: a master copies what its history lacks from the others, and then asks no more. Method: histories that are sets
of revisions, and a clock that the test moves."""

import itertools
import json

import pytest
from knarr.apiserver.history.filling import RETRY_SECONDS_MAX, Filler


class World:
    """One master's history, and what the others have. A piece has at most three revisions."""

    def __init__(self, own, **others) -> None:
        self.own = set(own)
        self.others = {name: set(revisions) for name, revisions in others.items()}
        self.down: set[str] = set()
        self.overrides: dict = {}
        self.requests: list[tuple[float, str]] = []
        self.now = 0.0
        self.filler = Filler(self, lambda: list(self.others), self.fetch, lambda: self.now)

    def state(self) -> dict:
        pairs = itertools.pairwise(sorted(self.own))
        gaps = [{"after": low, "upto": high - 1, "namespace": None} for low, high in pairs if high > low + 1]
        begins = {"revision": min(self.own) - 1}
        return {"problem": "", "bytes": 0, "bytesMax": 100, "begins": begins, "gaps": gaps} | self.overrides

    def fill(self, piece: bytes) -> bool:
        new = sorted(set(json.loads(piece)) - self.own)
        self.own.update(new[:1])
        return bool(new)

    def fetch(self, peer: str, missing) -> bytes:
        self.requests.append((self.now, peer))
        if peer in self.down:
            raise OSError("no response")
        found = sorted(each for each in self.others[peer] if missing.after < each <= missing.upto)[:3]
        return json.dumps(found).encode() if found else b""

    def run(self, seconds: int) -> list[tuple[float, str]]:
        """Returns the requests of that time."""
        self.requests = []
        for _ in range(seconds):
            self.filler.run_round(self.filler.due_peers())
            self.now += 1
        return self.requests


def test_a_new_master_gets_what_any_other_has_and_then_rests():
    world = World({30, 31}, a=range(5, 18), b=[*range(1, 8), *range(18, 32)])
    world.run(3)
    assert world.own == set(range(1, 32))
    assert not world.run(1000)


def test_a_gap_is_filled_once_another_master_has_recorded_or_copied_it():
    world = World({10}, a=range(1, 8))
    world.run(3)
    assert world.own == {*range(1, 8), 10}
    world.others["a"] |= {8, 9}
    world.run(5)
    assert world.own == set(range(1, 11))
    assert not world.run(1000)


def test_a_gap_that_all_masters_have_is_asked_for_ever_more_rarely_and_delays_no_other(own_caplog):
    world = World({1, 5}, a=[1, 5, 6])
    times = [time for time, _ in world.run(2500)]
    assert times[:4] == [0, 1, 3, 7] and times[-1] - times[-2] == RETRY_SECONDS_MAX
    assert not own_caplog.records
    world.own.add(7)
    world.run(1)
    assert world.own == {1, 5, 6, 7}


def test_a_new_gap_or_a_new_master_brings_another_round():
    world = World({1, 2}, a=range(1, 8))
    assert not world.run(3)
    world.own.add(10)
    world.run(3)
    assert world.own == {*range(1, 8), 10}
    world.others["b"] = {8, 9}
    world.run(3)
    assert world.own == set(range(1, 11))


def test_a_new_master_asks_once_its_store_has_caught_up():
    world = World({1}, a=range(1, 12))
    assert not world.run(3)
    world.own = {11}
    world.run(3)
    assert world.own == set(range(1, 12))


def test_a_silent_master_is_asked_ever_more_rarely_and_delays_nothing(own_caplog):
    world = World({1, 5}, a=range(1, 6), b=[1, 2, 6])
    world.down = {"a"}
    times = [time for time, peer in world.run(2500) if peer == "a"]
    assert times[:4] == [0, 1, 3, 7] and times[-1] - times[-2] == RETRY_SECONDS_MAX
    assert len(own_caplog.records) == 1
    world.own.add(7)
    assert {peer for _, peer in world.run(1)} == {"b"} and 6 in world.own
    world.down = set()
    world.run(int(RETRY_SECONDS_MAX))
    assert world.own == set(range(1, 8))


@pytest.mark.parametrize(
    "overrides",
    [
        {"problem": "the disk is full"},
        {"bytes": 60},
        {"bytes": 60, "gaps": [{"after": 10, "upto": 12, "namespace": "flood"}]},
    ],
)
def test_nothing_is_copied_that_would_not_be_kept(overrides):
    world = World({10}, a=range(1, 20))
    world.overrides = overrides
    assert not world.run(3)


def test_nothing_is_added_after_the_stop():
    world = World({10}, a=range(1, 10))
    world.filler.stop()
    assert not world.run(3) and world.own == {10}
