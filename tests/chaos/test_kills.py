"""Goal: no acknowledged write is lost. No watch event is lost, repeated or out of order, even when the watch
reconnects from a returned revision (docs/maintainers/invariants.md, 1 and 2). Method: writers increment numbers in
their own objects, while the real server is killed with kill -9 many times, at moments from a seed. After each restart
every writer checks its object, and at the end the whole history is compared."""

import random
import time
from pathlib import Path

import pytest

from tests.chaos.history import Watched, Written, catch_up
from tests.chaos.server import MAPS, Server, Watcher, Writer
from tests.support.polling import DEADLINE_SECONDS, eventually

WRITERS, WATCHERS = 6, 2
# seconds of load between a start and the next kill
LOAD_MIN, LOAD_MAX = 0.05, 0.5
WRITES_PER_KILL = 20  # On a busy machine, the load lasts until this average is exceeded.


@pytest.mark.parametrize("kills", [10, 100])
def test_nothing_acknowledged_is_lost_over_many_kills(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], kills: int
) -> None:
    draw = random.Random(4)
    server = Server(tmp_path, "127.0.0.26")
    server.start()
    connection = server.connect()
    revision = int(server.request(connection, "GET", MAPS)[1]["metadata"]["resourceVersion"])
    writers = [Writer(server, number) for number in range(WRITERS)]
    watchers = [Watcher(server, revision) for _ in range(WATCHERS)]
    begin, starts = time.monotonic(), []
    try:
        for thread in (*writers, *watchers):
            thread.start()
        for kill in range(1, kills + 1):
            time.sleep(draw.uniform(LOAD_MIN, LOAD_MAX))
            wait_for_writes(writers, kill * WRITES_PER_KILL)
            server.kill()
            started = time.monotonic()
            server.start()
            starts.append(time.monotonic() - started)
            broken = [error for writer in writers for error in writer.errors]
            assert not broken, broken[:5]
        time.sleep(1)
        for writer in writers:
            writer.done.set()
        for writer in writers:
            writer.join(DEADLINE_SECONDS)
            assert not writer.errors, writer.errors[:5]
        settle(server, writers, watchers)
    finally:
        for thread in (*writers, *watchers):
            thread.done.set()
        server.stop()
    written = [each for writer in writers for each in writer.objects]
    acknowledged = sum(writer.writes for writer in writers)
    with capsys.disabled():
        print(
            f"\n{kills} kills in {time.monotonic() - begin:.0f} s, {acknowledged} acknowledged writes, "
            f"start {sorted(starts)[len(starts) // 2]:.2f} s (longest {max(starts):.2f})"
        )
    for watcher in watchers:
        assert watcher.watched.check(written) == []
        assert watcher.watched.reconnects >= kills // 2
    assert acknowledged > kills * WRITES_PER_KILL, "too little load to prove anything"


def wait_for_writes(writers: list[Writer], count: int) -> None:
    """Wait until more than `count` writes are acknowledged, or a writer has failed."""
    eventually(lambda: sum(each.writes for each in writers) > count or any(each.errors for each in writers))


def settle(server: Server, writers: list[Writer], watchers: list[Watcher]) -> None:
    """Read everything once more, and let the watchers catch up with the last revision."""
    connection = server.connect()
    code, found = server.request(connection, "GET", MAPS)
    assert code == 200
    held = {item["metadata"]["name"]: item for item in found["items"]}
    for writer in writers:
        for written in writer.objects:
            item = held.get(written.name)
            number = int(item["data"]["number"]) if item else None
            unsettled = written.name in writer.unsettled or written.name in writer.unknown
            assert written.check_read(number, unsettled) == []
            if item and not unsettled:
                assert int(item["metadata"]["resourceVersion"]) == written.acknowledged[written.last]
    last = max(
        int(item["metadata"]["resourceVersion"]) for item in held.values() if item["metadata"]["name"].startswith("w")
    )
    catch_up([watcher.watched for watcher in watchers], last)


def event(kind: str, name: str, number: int, revision: int) -> dict[str, object]:
    return {
        "type": kind,
        "object": {"metadata": {"name": name, "resourceVersion": str(revision)}, "data": {"number": str(number)}},
    }


@pytest.mark.parametrize(
    ("events", "error"),
    [
        ([("ADDED", 1, 5), ("MODIFIED", 2, 6), ("MODIFIED", 3, 7)], ""),
        ([("ADDED", 1, 5), ("MODIFIED", 3, 7)], "acknowledged numbers not seen"),
        ([("ADDED", 1, 5), ("MODIFIED", 2, 6), ("MODIFIED", 2, 6), ("MODIFIED", 3, 7)], "revision 6 after 6"),
        ([("ADDED", 1, 5), ("MODIFIED", 3, 7), ("MODIFIED", 2, 6)], "revision 6 after 7"),
        ([("ADDED", 1, 5), ("MODIFIED", 2, 6), ("MODIFIED", 3, 7), ("MODIFIED", 9, 8)], "were never sent"),
    ],
)
def test_the_checker_can_fail(events: list[tuple[str, int, int]], error: str) -> None:
    watched = Watched(4)
    for kind, number, revision in events:
        watched.take(event(kind, "a", number, revision))
    errors = watched.check([Written("a", {1: 5, 2: 6, 3: 7}, tried=4)])
    assert any(error in each for each in errors) if error else not errors


def test_the_read_checker_can_fail() -> None:
    written = Written("a", {1: 5, 2: 6}, tried=3)
    assert written.check_read(2, False) == written.check_read(3, True) == written.check_read(None, True) == []
    assert "though 2 was acknowledged" in written.check_read(1, True)[0]
    assert "gone" in written.check_read(None, False)[0]
    assert "last that was sent" in written.check_read(4, True)[0]
