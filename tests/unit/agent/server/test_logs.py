"""Goal: kubectl gets the requested part of a log, also after a rotation. Method: files in the CRI's format, compared
with a simple implementation (split, filter, join)."""

import asyncio
import gzip
import json
import threading
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.agent.server.logs import (
    SETTLE_SECONDS,
    LogOptions,
    Readers,
    last_lines,
    needs_rotation,
    parse_line,
    read,
    rotate,
    tail_offset,
)

from tests.support.polling import DEADLINE_SECONDS, until


def line(second: int, text: str, tag: str = "F") -> bytes:
    return f"2026-01-01T00:00:{second:02d}.000000001Z stdout {tag} {text}\n".encode()


def append(path: Path, data: bytes) -> None:
    with path.open("ab") as file:
        file.write(data)


async def ended() -> bool:
    return False


async def collect(path: Path, options: LogOptions) -> bytes:
    return b"".join([chunk async for chunk in read(path, options, ended)])


@pytest.fixture
def log(tmp_path: Path) -> Path:
    path = tmp_path / "0.log"
    path.write_bytes(line(1, "one") + line(2, "tw", "P") + line(2, "o") + line(3, "three") + b"not a log line\n")
    return path


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, b"one\ntwo\nthree\n"),
        ({"tailLines": "2"}, b"three\n"),
        ({"tailLines": "0"}, b""),
        ({"limitBytes": "5"}, b"one\nt"),
        ({"sinceTime": "2026-01-01T00:00:02Z"}, b"two\nthree\n"),
        ({"sinceTime": "2026-01-01T01:00:03+01:00", "timestamps": "true"}, b"2026-01-01T00:00:03.000000001Z three\n"),
    ],
)
async def test_options(log: Path, query: dict[str, str], expected: bytes) -> None:
    assert await collect(log, LogOptions.parse(query, 0.0)) == expected


@pytest.mark.parametrize("query", [{"tailLines": "-1"}, {"limitBytes": "0"}, {"sinceSeconds": "x"}, {"sinceTime": "y"}])
def test_bad_options_are_refused(query: dict[str, str]) -> None:
    with pytest.raises(ValueError, match=r".+"):
        LogOptions.parse(query, 0.0)


@settings(max_examples=100, deadline=None)
@given(st.lists(st.text(st.characters(codec="ascii", exclude_characters="\n\r"), max_size=300)), st.integers(0, 12))
def test_tail_is_the_end_of_the_whole(tmp_path_factory: pytest.TempPathFactory, texts: list[str], count: int) -> None:
    path = tmp_path_factory.mktemp("log") / "0.log"
    path.write_bytes(b"".join(line(1, text) for text in texts))
    assert last_lines(path, count) == [text.encode() + b"\n" for text in texts[len(texts) - min(count, len(texts)) :]]


async def test_follow_goes_on_over_a_rotation_until_the_container_ends(log: Path) -> None:
    alive = True

    async def running() -> bool:
        return alive

    got = bytearray()

    async def follow() -> None:
        async for chunk in read(log, LogOptions(follow=True, tail=1), running):
            got.extend(chunk)

    task = asyncio.create_task(follow())
    await asyncio.sleep(0)  # it opens the log before it first waits
    append(log, line(4, "four"))
    rotate(log, 5, 0.0)
    append(log, line(5, "five"))
    await until(lambda: b"five" in got)
    alive = False
    await asyncio.wait_for(task, DEADLINE_SECONDS)
    assert bytes(got) == b"four\nfive\n"


async def test_since_also_reads_the_rotated_files(log: Path) -> None:
    for second in range(4, 8):
        rotate(log, 5, 0.0)
        append(log, line(second, str(second)))
    assert await collect(log, LogOptions(since="2026-01-01T00:00:05.000000000Z")) == b"5\n6\n7\n"
    assert await collect(log, LogOptions()) == b"7\n"


async def test_a_slow_follower_misses_no_rotated_file_even_if_the_container_has_ended(log: Path) -> None:
    append(log, line(4, "4"))
    chunks = read(log, LogOptions(follow=True, tail=1), ended)
    assert await anext(chunks) == b"4\n"
    for second in range(5, 8):
        rotate(log, 5, 0.0)
        append(log, line(second, str(second)))
    assert b"".join([chunk async for chunk in chunks]) == b"5\n6\n7\n"


def test_a_full_log_is_not_rotated_while_the_runtime_may_write_to_the_previous_one(log: Path) -> None:
    size = log.stat().st_size
    assert needs_rotation(log, size, 0.0) and not needs_rotation(log, size + 1, 0.0)
    rotate(log, 5, 0.0)
    (previous,) = log.parent.iterdir()
    log.write_bytes(previous.read_bytes())
    renamed_at = previous.stat().st_ctime
    assert not needs_rotation(log, size, renamed_at + SETTLE_SECONDS / 2)
    assert needs_rotation(log, size, renamed_at + SETTLE_SECONDS + 1)


def test_rotation_compresses_and_keeps_the_newest(log: Path) -> None:
    for n in range(7):
        log.write_bytes(line(n, f"content {n}"))
        rotate(log, 4, float(n))
        log.touch()
    kept = sorted(p.name for p in log.parent.iterdir())
    assert len(kept) == 4
    compressed = [p for p in kept if p.endswith(".gz")]
    assert len(compressed) == 2
    newest = gzip.decompress((log.parent / compressed[-1]).read_bytes())
    assert parse_line(newest) == (b"2026-01-01T00:00:05.000000001Z", b"content 5\n")


def test_rotation_keeps_the_newest_after_the_clock_was_set_back(log: Path) -> None:
    for n, now in enumerate([5000, 5010, 5020, 30, 40, 50]):
        log.write_bytes(b"%d" % n)
        rotate(log, 4, now)
    *compressed, newest = (path.read_bytes() for path in sorted(log.parent.iterdir()))
    assert [*map(gzip.decompress, compressed), newest] == [b"3", b"4", b"5"]


def test_the_tail_is_that_of_the_log_when_it_was_asked_for(tmp_path: Path) -> None:
    log = tmp_path / "0.log"
    log.write_bytes(b"2026-01-01T00:00:00Z stdout F one\n2026-01-01T00:00:01Z stdout F two\n")
    with log.open("rb") as file:
        end = log.stat().st_size
        with log.open("ab") as writer:
            writer.write(b"2026-01-01T00:00:02Z stdout F three\n")
        file.seek(tail_offset(file, 1, end))
        assert file.read(end - file.tell()).endswith(b" two\n")


def test_a_log_of_docker_is_read_like_others(tmp_path: Path) -> None:
    lines = [
        {"log": "part ", "stream": "stdout", "time": "2026-11-23T20:15:00.1Z"},
        {"log": "rest é\n", "stream": "stdout", "time": "2026-11-23T20:15:00.2Z"},
        {"log": "last\n", "stream": "stderr", "time": "2026-11-23T20:15:01Z"},
    ]
    path = tmp_path / "0.log"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines) + '{"log"\n')
    assert b"".join(last_lines(path, 9)).decode() == "part rest é\nlast\n"


async def test_a_carriage_return_does_not_begin_a_record(log: Path) -> None:
    text = "10%\r20%\r2020-01-01T00:00:00Z stdout F forged"
    append(log, line(1, text))
    assert (
        await collect(log, LogOptions(timestamps=True, tail=1)) == f"2026-01-01T00:00:01.000000001Z {text}\n".encode()
    )


async def test_other_tasks_run_while_a_log_is_searched(log: Path) -> None:
    append(log, line(1, "old") * 10_000 + line(5, "new"))
    search = asyncio.create_task(collect(log, LogOptions(since="2026-01-01T00:00:04")))
    await asyncio.sleep(0)
    assert not search.done()
    assert await search == b"new\n"


async def test_the_logs_of_a_namespace_are_read_by_one_thread(tmp_path: Path) -> None:
    path, busy, release = tmp_path / "0.log", Readers(), threading.Event()
    path.write_bytes(b"2026-01-31T10:00:00Z stdout F line\n")

    async def whole(readers: Readers) -> list[bytes]:
        return [each async for each in read(path, LogOptions(), lambda: asyncio.sleep(0, False), readers)]

    slow, behind = asyncio.create_task(busy.disk.run(release.wait)), asyncio.create_task(whole(busy))
    try:
        await asyncio.sleep(0)  # Start both tasks. The next line does not yield if its thread finishes at once.
        assert await whole(Readers()) == [b"line\n"]
        assert (behind.done(), busy.count) == (False, 1)
    finally:
        release.set()
    assert (await slow, await behind, busy.count) == (True, [b"line\n"], 0)
