"""Goal: a log search yields its lines and notices in order, and never hides that a result is partial. Method: scripted
responses."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, InputError, NotFound
from knarr.client.log_search import LogLine, LogNotice, PartialResult, pod_or_workload, search, to_unix_nanoseconds
from knarr.client.protocol import Resource
from knarr.client.resources import DEPLOYMENTS, INGRESSES, PODS, SERVICES
from knarr.kits import clock
from knarr.logs.query import LogQuery

A, B, END = b'{"time":"a"}', b'{"time":"b"}', b'{"end":true}\n'
LOST = b'{"notice":{"reason":"Lost","message":"lost","node":"m","lines":2}}\n'
AWAY = b'{"notice":{"reason":"NodeUnavailable","message":"away","node":"n"}}\n'
CUT_OFF = "ConnectionFailed: the log search was cut off, so its result is partial"
UNSUPPORTED = "NotFound: this server cannot search logs: it is not knarr"
SECOND = 10**9


async def results(*chunks, query=None):
    async def stream(_path, accept, on_open):
        for chunk in chunks:
            if isinstance(chunk, Exception):
                raise chunk
            yield chunk

    seen = []
    try:
        async for each in search(SimpleNamespace(stream=stream), query or LogQuery()):
            seen.append(each if isinstance(each, list) else str(each))
    except (ApiError, InputError, PartialResult) as error:
        seen.append(f"{type(error).__name__}: {getattr(error, 'message', error)}")
    return seen


@pytest.mark.parametrize(
    ("chunks", "expected"),
    [
        ([A[:3], A[3:] + b"\n\n" + B[:2], B[2:] + b"\n", END, A + b"\n"], [[A], [B]]),
        ([A + b"\n" + B + b"\n" + LOST + A + b"\n" + END], [[A, B], "node m: lost (lines: 2)", [A]]),
        (
            [LOST + AWAY + b'{"end":true,"partial":true}\n'],
            ["node m: lost (lines: 2)", "node n: away", "PartialResult: the result is partial; unavailable nodes: n"],
        ),
        ([A + b"\n"], [[A], CUT_OFF]),
        ([A + b"\n", ConnectionFailed("reset")], [[A], CUT_OFF]),
        ([ConnectionFailed("refused")], ["ConnectionFailed: refused"]),
        ([b"<html>\n"], [UNSUPPORTED]),
        ([NotFound(404, "", "no path")], [UNSUPPORTED]),
        ([Forbidden(403, "", "no logs", {"kind": "pods"})], ["Forbidden: no logs"]),
    ],
)
async def test_what_a_search_yields(chunks, expected):
    assert await results(*chunks) == expected


async def test_a_wrong_query_is_not_sent():
    assert await results(END, query=LogQuery(since=2, until=1)) == ["InputError: since is later than until"]
    assert await results(END, query=LogQuery(grep="\udc80")) == ["InputError: the text of a search must be valid UTF-8"]


def test_a_record_keeps_its_exact_bytes_and_ignores_unknown_fields():
    line = LogLine.decode(b'{"time":"2026-01-01T00:00:00Z","message":"a","pod":"p","owners":["Job/j"],"new":1}')
    assert (line.data, line.pod, line.owners, line.time.year) == (b"a", "p", ("Job/j",), 2026)
    assert LogLine.decode(b'{"time":"","message":"?","messageBase64":"/w=="}').data == b"\xff"
    with pytest.raises(ApiError, match="invalid record"):
        LogLine.decode(A)


def test_a_notice_gives_its_count_once():
    notice = LogNotice("Lost", "2 lines are lost", lines=2)
    assert (str(notice), notice.args) == ("2 lines are lost", ("Lost", "2 lines are lost", "", 2))
    assert PartialResult().args == ((),)


@pytest.mark.parametrize(
    ("moment", "expected"),
    [
        (None, None),
        ("1m", 40 * SECOND),
        (30, 70 * SECOND),
        (timedelta(seconds=1), 99 * SECOND),
        ("1d", 0),
        ("1970-01-01T00:00:02.5Z", 2.5 * SECOND),
        (datetime(1970, 1, 1, 0, 1, tzinfo=UTC), 60 * SECOND),
        (datetime(9000, 1, 1, tzinfo=UTC), 2**63 - 1),
    ],
)
def test_a_moment_is_a_time_or_an_age(monkeypatch, moment, expected):
    monkeypatch.setattr(clock, "now", lambda: datetime.fromtimestamp(100, UTC))
    assert to_unix_nanoseconds("since", moment) == expected


@pytest.mark.parametrize("moment", [-1, "soon", datetime(2026, 1, 1)])
def test_a_wrong_moment_is_refused(moment):
    with pytest.raises(InputError, match="since must be a time ago"):
        to_unix_nanoseconds("since", moment)


def test_only_pods_and_their_owners_can_be_searched():
    assert pod_or_workload(PODS, "a") == ("a", "")
    assert pod_or_workload(DEPLOYMENTS, "a") == ("", "Deployment/a")
    assert pod_or_workload(Resource("example.com", "v1", "webs", "Web"), "a") == ("", "Web/a")
    for resource, name, message in ((SERVICES, "a", "own no pods"), (INGRESSES, "a", "own no"), (PODS, "", "missing")):
        with pytest.raises(InputError, match=message):
            pod_or_workload(resource, name)
