"""Goal: the pure parts of a log search lose, repeat and misorder no line, and a node can speak only for itself.
Method: properties over random streams and cuts, and records that a node must not send."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.apiserver.log_search.merge import LogLineMerger, TailBuffer
from knarr.apiserver.log_search.records import RECORD_BYTES_MAX, NodeDecoder, NodeError, Notice, StreamMarker, time_of
from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.logs.cursor import Cursor
from knarr.logs.query import LogQuery

from tests.support.log_nodes import CAUGHT_UP, END, line

START = parse_nanoseconds("2026-01-31T10:00:00Z")
seconds = st.lists(st.integers(0, 20), max_size=30)


def merged(streams, size):
    merger, result = LogLineMerger(streams), []
    left = {node: list(lines) for node, lines in streams.items()}
    while starved := merger.nodes_needing_input():
        for node in starved:
            batch, left[node] = left[node][:size], left[node][size:]
            merger.add(node, batch) if batch else merger.finish(node)
        result += merger.take()
    return result


@given(st.lists(seconds, max_size=4), st.integers(1, 8))
def test_merged_lines_are_sorted_by_time_and_keep_the_order_of_their_node(times, size):
    streams = {
        f"n{n}": [line(f"n{n}", second, f"#{at}") for at, second in enumerate(sorted(each))]
        for n, each in enumerate(times)
    }
    result = merged(streams, size)
    assert result == sorted(result, key=time_of)
    assert {node: [each for each in result if json.loads(each)["node"] == node] for node in streams} == streams


@given(seconds, seconds, st.integers(1, 8))
def test_unsorted_streams_lose_no_line(first, second, size):
    streams = {"a": [line("a", each) for each in first], "b": [line("b", each) for each in second]}
    assert sorted(merged(streams, size)) == sorted(streams["a"] + streams["b"])


@pytest.mark.parametrize(
    ("count", "bytes_max", "kept", "missing"),
    [(0, 99, b"", 0), (3, 99, b"cde", 0), (9, 99, b"abcde", 0), (3, 3, b"cde", 0), (4, 2, b"de", 2), (9, 2, b"de", 3)],
)
def test_a_tail_counts_what_does_not_fit(count, bytes_max, kept, missing):
    tail = TailBuffer(count, bytes_max)
    tail.add([b"a", b"b"])
    tail.add([b"c", b"d", b"e"])
    assert (b"".join(tail.lines), tail.missing) == (kept, missing)


@given(st.lists(st.tuples(st.sampled_from("xyz"), st.integers(0, 1)), max_size=40), st.lists(st.integers(0, 40)))
def test_a_cursor_delivers_each_line_once_across_any_cuts(written, cuts):
    """Each container has its own clock, and repeats times. A new connection gets the stored lines sorted by time."""
    clocks, records = {"x": 0, "y": 5, "z": 10}, []
    for at, (container, step) in enumerate(written):
        clocks[container] += step
        records.append(json.loads(line("a", clocks[container], f"#{at}", container=container)))
    cursor, delivered, stored = Cursor(LogQuery(follow=True), START), [], 0
    for cut in [*cuts, 100]:
        since = cursor.resume().since or 0
        response = sorted(records[:stored], key=lambda record: record["time"]) + records[stored:]
        response = [record for record in response if parse_nanoseconds(record["time"]) >= since]
        delivered += [record["message"] for record in response[:cut] if cursor.is_new(record)]
        stored = max(stored, cut)
    assert sorted(delivered) == sorted(record["message"] for record in records)


@pytest.mark.parametrize(
    ("tail", "seen", "since"), [(None, [], None), (None, [0, 200], 140), (0, [], 100), (2, [90, 95], 90)]
)
def test_a_cursor_resumes_before_its_newest_line_but_not_before_the_tail(tail, seen, since):
    cursor = Cursor(LogQuery(follow=True, tail=tail), START + 100 * 10**9)
    assert all(cursor.is_new(json.loads(line("a", second))) for second in seen)
    assert cursor.resume() == LogQuery(follow=True, since=since and START + since * 10**9)


@given(st.integers(1, 300))
def test_records_are_decoded_however_the_response_is_split(size):
    notice = b'{"notice":{"node":"b","reason":"Retention","message":"m","lines":3}}\n'
    body = line("a", 1) + b"\n\n" + notice + CAUGHT_UP + line("a", 2) + END
    decoder = NodeDecoder("a", LogQuery())
    items = [item for at in range(0, len(body), size) for item in decoder.feed(body[at : at + size])]
    first, second = [line("a", 1)[:-1]], [line("a", 2)[:-1]]
    assert items == [first, Notice("a", "Retention", "m", 3), StreamMarker.CAUGHT_UP, second, StreamMarker.END]


def extended(text):
    return line("a", 1)[:-2] + text + b"}\n"


@pytest.mark.parametrize(
    "record",
    [
        line("b", 1),
        extended(b',"node":"b"'),
        extended(b',"\\u006eode":"b"'),
        line("b", 1)[:-2] + b',"node":"a"}\n',
        extended(b',"time":"1999-01-31T10:00:00.000000000Z"'),
        extended(b',"end":true'),
        extended(b',"notice":{}'),
        extended(b',"message":1'),
        extended(b'}{"end":true'),
        line("a", 1)[:-3] + b'\xff"}\n',
        line("a", 1)[:-3] + b'\x1b"}\n',
        line("a", 1)[:-3] + b'\\"}\n',
        line("a", 1).replace(b"2026", b"soon"),
        extended(b',"x":"\xff"'),
        pytest.param(extended(b',"x":' + b"[" * 100_000), id="deep"),
        line("a", 1, namespace="other"),
        line("a", 1, pod="other"),
        line("a", 1, namespace="default", pod="web", component="server"),
        b'{"notice":"text"}\n',
        b"[]\n",
        pytest.param(b"x" * (RECORD_BYTES_MAX + 1), id="endless"),
    ],
)
def test_a_forged_or_invalid_record_ends_the_response_after_the_valid_ones(record):
    items = NodeDecoder("a", LogQuery(namespace="default", pod="web")).feed(line("a", 0) + record)
    assert next(items) == [line("a", 0)[:-1]]
    with pytest.raises(NodeError):
        next(items)


def test_a_second_time_field_is_checked_in_every_line():
    first, second = (
        line("a", n).replace(b',"message"', b',"time":"%b","message"' % time_of(line("a", 0))) for n in (0, 1)
    )
    items = NodeDecoder("a", LogQuery()).feed(first + second)
    assert next(items) == [first[:-1]]
    with pytest.raises(NodeError):
        next(items)
