"""Goal: a write that any master acknowledged is never lost. A watch that continues at another master misses nothing
and sees nothing twice. After each fault, all masters serve again. Method: three real masters run in network
namespaces, with faults from a seed, while writers and watchers switch between them. This test injects a dozen
faults. Any number is possible, and FILE allows an interrupted run to continue:

    FAULTS=300 STATE=FILE python -m pytest -s tests/chaos/test_masters.py
"""

import json
import os
import random
import time
from collections import Counter
from pathlib import Path

import pytest

from tests.chaos.history import Watched, catch_up
from tests.chaos.masters import FAULTS, CarefulWriter, Fault, Masters, group
from tests.chaos.server import MAPS, Watcher
from tests.support.hosts import hosts
from tests.support.polling import DEADLINE_SECONDS

WRITERS, WATCHERS = 4, 3
ROUND = 25  # faults between two comparisons of the whole history
KINDS = {kind: (fault, weight) for (kind, fault), weight in zip(FAULTS.items(), (4, 3, 3, 1), strict=True)}


def live(
    masters: Masters, faults: int, seed: int, kinds: dict[str, tuple[Fault, int]] = KINDS
) -> tuple[Counter[str], int, float]:
    """Run load and faults, each kind with its weight, then compare the whole history. Returns the faults by kind, the
    acknowledged writes, and the longest time until all served again. Raises AssertionError if something was lost."""
    draw = random.Random(seed)
    revision = int(masters.request(masters.connect(), "GET", MAPS)[1]["metadata"]["resourceVersion"])
    writers = [CarefulWriter(masters, number) for number in range(WRITERS)]  # type: ignore[arg-type]
    watchers = [Watcher(masters, revision) for _ in range(WATCHERS)]  # type: ignore[arg-type]
    happened: Counter[str] = Counter()
    longest = 0.0
    try:
        for thread in (*writers, *watchers):
            thread.start()
        for _ in range(faults):
            time.sleep(draw.uniform(0.1, 1))
            kind = draw.choices(list(kinds), [weight for _, weight in kinds.values()])[0]
            told = kinds[kind][0](masters, draw)
            took = masters.settle()
            print(f"{told}; all serve again after {took:.1f} s", flush=True)
            happened[kind] += 1
            longest = max(longest, took)
            broken = [error for each in writers for error in each.errors]
            assert not broken, broken[:5]
        time.sleep(1)
        for writer in writers:
            writer.done.set()
        for writer in writers:
            writer.join(DEADLINE_SECONDS)
        check(masters, writers, [each.watched for each in watchers])
    finally:
        for thread in (*writers, *watchers):
            thread.done.set()
    return happened, sum(each.writes for each in writers), longest


def check(masters: Masters, writers: list[CarefulWriter], watched: list[Watched]) -> None:
    """Every master holds all acknowledged writes, and every watcher has seen each of them once and in order."""
    written = [each for writer in writers for each in writer.objects]
    unsure = {name for writer in writers for name in writer.unsettled | writer.unknown}
    last = 0
    for member in masters.members:
        code, found = member.request(member.connect(), "GET", MAPS)
        assert code == 200
        held = {item["metadata"]["name"]: item for item in found["items"]}
        for each in written:
            number = int(held[each.name]["data"]["number"]) if each.name in held else None
            assert each.check_read(number, each.name in unsure) == []
        ours = [int(item["metadata"]["resourceVersion"]) for name, item in held.items() if name.startswith("w")]
        last = max([last, *ours])
    catch_up(watched, last)
    for each in watched:
        assert each.check(written) == []


def test_nothing_acknowledged_is_lost_whatever_happens_to_masters(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    wanted, file = int(os.environ.get("FAULTS", "12")), Path(os.environ.get("STATE", tmp_path / "state"))
    state = json.loads(file.read_text()) if file.exists() else {"faults": {}, "writes": 0, "longest": 0.0}
    while (done := sum(state["faults"].values())) < wanted:
        with hosts(3) as namespaces, group(tmp_path / str(done), namespaces, done) as masters:
            happened, writes, longest = live(masters, min(ROUND, wanted - done), done)
        state["faults"] = dict(Counter(state["faults"]) + happened)
        state["writes"] += writes
        state["longest"] = max(state["longest"], longest)
        file.write_text(json.dumps(state))
    with capsys.disabled():
        print(
            f"\n{state['faults']}, {state['writes']} acknowledged writes, "
            f"all served again within {state['longest']:.1f} s"
        )
    assert state["writes"] > 20 * wanted, "too little load to prove anything"
