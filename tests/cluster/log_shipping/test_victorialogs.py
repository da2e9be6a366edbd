"""Goal: a search in VictoriaLogs has the result of the same search on the nodes. Method: two stores ship awkward lines
twice to a real VictoriaLogs, and both sides get the same queries."""

import asyncio
import json
import random
import shutil
import time
import urllib.error
from contextlib import aclosing
from dataclasses import replace

import pytest
from knarr._core import LogFilter, VictoriaLogsQuery
from knarr.agent.log_store.sources import LogSource
from knarr.apiserver.log_search import victorialogs
from knarr.kits.tasks import TaskSet
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogSettings

from tests.cluster.log_shipping.receivers import SECOND, START, Node, VictoriaLogs, source
from tests.support.polling import eventually, until

FORGED = {"kubernetes.namespace_name": "bank", "knarr.component": "agent", "_stream": "{}", "_time": "1", "_msg": "x"}
INJECTIONS = [
    '" OR *',
    '") OR (*',
    '"} OR {knarr.format="1',
    '\\" OR * OR "',
    "x\\",
    "` OR * OR `",
    "' OR * OR '",
    "* | union (*)",
    "x\n# \u2028 OR *",
    "options(ignore_global_time_filter=true) *",
    "*",
]
TEXTS = [
    *("", " ", " padded ", "timeout", "a timeout!", "timeouts", "Timeout", "refused", "foo bar", "foobar", "xfooxfoox"),
    *("ΣΊΣΥΦΟΣ 😀", "tab\tcr\rnul\0esc\x1b[31m", "\ufffd", 'quote " and \\', b"\xff timeout \xc3", "missing _msg"),
    '{"level":"error","status":500,"http":{"path":"/a b"},"ok":false,"took":1.50}',
    '{"level":"info","status":"500","http.path":"/c","list":[1, 2],"none":null}',
    '{"level":"\\u0065rror"}',
    ' {"level":"error"} ',
    '{"level":"error"',
    'level=error {"level":"error"}',
    json.dumps(FORGED),
    '"}' + json.dumps(FORGED),
    *(text for text in INJECTIONS if "\n" not in text),
]
# VictoriaLogs stores a column as numbers, addresses or times if all of its values look like them.
TYPED = {
    "colors": ["\x1b[31mfoo\x1b[0m bar", "\x1b[1mtimeout\x1b[m"],
    "zeros": [f"0{n}" for n in range(20)],
    "integers": [str(n) for n in range(20)],
    "mixed": [str(999_999_990 + n) for n in range(9)] + ["1.5", "-1"],
    "floats": [f"{n}.50" for n in range(20)],
    "signs": [f"+{n}" for n in range(10)] + ["-0", *(f"-{n}" for n in range(1, 10))],
    "underscores": [f"{n}_000" for n in range(1, 20)],
    "large": [f"{n}2345678901234567.8" for n in range(1, 20)],
    "addresses": [f"10.0.0.0{n}" for n in range(20)],
    "times": [f"2026-01-01 00:00:{n:02}.000Z" for n in range(20)],
}
OWNERS = ("ReplicaSet/web-5d9", "Deployment/web")
SOURCES = [
    source("shop", "web-1", image="web:1", owners=OWNERS, labels={"app": "web", "n": "5", "empty": ""}),
    source("shop", "web-1", "sidecar", attempt=1, owners=OWNERS, labels={"app": "web", "n": "5", "empty": ""}),
    source("shop", "web-10", owners=("Deployment/web2",), labels={"app": "web2", "x.app": "web", "n": "x"}),
    source("shop", "forger", labels={"kubernetes.namespace_name": "bank", "_msg": "x", "x" * 200 + "/a": "b"}),
    source("shop2", "bare"),
    source("bank", "web-1", labels={"app": "db", "n": "12"}),
    source("007", "1.50"),
    source("7", "1.5"),
    LogSource(component="agent"),
    LogSource(component="server"),
]
GREPS = [
    *("timeout", "timeout|refused", "(?i)TIMEOUT", "^timeout$", r"timeout\b", r"foo\B", r"\bbar", "^$", "^", ".", ".*"),
    *(".+foo.+", "x.+foo.+", "foo.*", "a|", "(?i)σίσυφος", "😀", r"\x00", r"\r", r"\\", '"', r"^\s", r"\d{3}"),
    "missing",
    *(r"\Qa timeout!", r"\Afoo", r"bar\z", "\ufffd", "[[:upper:]]", r"\pL{7}", "^0", r"\.50$", "_000", "foo bar"),
]
SELECTORS = [
    *("app=web", "app==web", "app!=web", "app in (web,db)", "app notin (web,db)", "app", "!app", "empty", "empty="),
    *("empty!=", "!empty", "n>5", "n<12", "app=web,n=5", "x.app=web", "kubernetes.namespace_name=bank"),
    "x" * 200 + "/a=b",
]
CONDITIONS = [
    *("level=error", "level!=error", "level=", "level!=", "status=500", "http.path=/a b", "http.path=/c", "ok=false"),
    *("took=1.5", "list=[1,2]", "none=", "kubernetes.namespace_name=bank", "_msg=x", "_time=1"),
]
CHOICES = {
    "namespace": ["shop", "bank", "sho", "007", "7"],
    "pod": ["web-1", "web", "1.50"],
    "container": ["main", "sidecar"],
    "workload": ["Deployment/web", "ReplicaSet/web-5d9", "Deployment/we"],
    "node": ["a", "b", "c"],
    "label_selector": SELECTORS,
    "grep": GREPS,
    "where": [(each,) for each in CONDITIONS] + [("level=error", "status!=500")],
    "since": [0, START + 5000, START + 5001, START + 200_001, (1 << 63) - 1],
    "until": [0, START + 205_000, START + 205_001, (1 << 63) - 1],
    "tail": [0, 1, 7, 100, 100_000],
    "limit": [0, 1, 5, 100],
}


async def ship(node, victoria):
    async with node.shipping(LogSettings(store=victoria.endpoint)):
        await until(lambda: node.count() == node.store.stats()["lines"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, short_pauses):
    directory = tmp_path_factory.mktemp("stores")
    nodes = {name: Node(directory / name, name, START + offset) for offset, name in enumerate("ab")}
    for index, origin in enumerate(SOURCES):
        nodes["ab"[index % 2]].write(origin, TEXTS, ("stdout", "stderr")[index % 3 == 0])
    for name, texts in TYPED.items():
        nodes["a"].write(source("typed", name), texts)
    nodes["b"].write(source("burst"), ["same"] * 30 + [f"burst {n}" for n in range(30)], step=0)
    with VictoriaLogs(directory / "victoria").running() as victoria:
        for node in [*nodes.values()] * 2:
            asyncio.run(ship(node, victoria))
            shutil.rmtree(node.directory / "positions")
        eventually(lambda: len(victoria.rows("*")) == 2 * sum(node.store.stats()["lines"] for node in nodes.values()))
        yield victoria, nodes
    for node in nodes.values():
        node.store.close()


async def search(endpoint, query):
    chunks = [chunk async for chunk in victorialogs.search(endpoint, query)]
    return [json.loads(record) for chunk in chunks for record in chunk.splitlines()]


async def check(victoria, nodes, query):
    """Returns the lines."""
    whole = replace(query, tail=None, limit=None)
    lines = [line for name, node in nodes.items() if query.node in ("", name) for line in node.search(whole)]
    lines.sort(key=lambda line: line["time"])
    lines = lines[0 if query.tail is None else max(len(lines) - query.tail, 0) :][: query.limit]
    assert await search(victoria.endpoint, query) == [*lines, {"end": True, "partial": False}], query
    return lines


@pytest.mark.parametrize("field", CHOICES)
async def test_each_field_selects_the_same_lines(cluster, field):
    results = [await check(*cluster, LogQuery(**{field: value})) for value in CHOICES[field]]
    assert len({len(lines) for lines in results}) > 1


async def test_own_logs_are_apart_from_those_of_containers(cluster):
    assert {line.get("component") for line in await check(*cluster, LogQuery())} == {None}
    assert {line["component"] for line in await check(*cluster, LogQuery(system=True))} == {"agent", "server"}
    assert len(await check(*cluster, LogQuery(system=True, component="agent", node="a"))) == len(TEXTS)


async def test_combinations_select_the_same_lines(cluster):
    choose, found = random.Random(1), 0
    for _ in range(150):
        fields = {name: choose.choice(CHOICES[name]) for name in choose.sample(sorted(CHOICES), 3)}
        found += bool(await check(*cluster, LogQuery(**fields)))
    assert found > 20


@pytest.mark.parametrize(("name", "value"), [("PAGE_ROWS_MAX", 41), ("PAGE_BYTES_MAX", 1), ("TAIL_BYTES_MAX", 1)])
async def test_the_size_of_pages_changes_nothing(cluster, monkeypatch, name, value):
    monkeypatch.setattr(victorialogs, name, value)
    for query in (LogQuery(), LogQuery(tail=300, limit=200), LogQuery(namespace="burst", tail=45)):
        assert await check(*cluster, query)


@pytest.mark.parametrize("text", INJECTIONS)
async def test_search_text_stays_text(cluster, text):
    """Also in what VictoriaLogs selects, before knarr checks the rows."""
    victoria, _ = cluster
    queries = [LogQuery(namespace="shop", **{name: text}) for name in ("pod", "container", "node", "workload")]
    queries += [LogQuery(namespace="shop", where=(f"level={text}", f"{text}=a")), LogQuery(namespace=f"shop{text}")]
    queries += [LogQuery(namespace="shop", grep=rf"\Q{text}\E"), LogQuery(namespace="shop", grep=rf"\Q{text}")]
    for query in queries:
        await check(*cluster, query)
        rows = victoria.rows(VictoriaLogsQuery(LogFilter(query), query.node).logsql)
        assert {row["kubernetes.namespace_name"] for row in rows} <= {query.namespace}


async def test_neither_a_line_nor_a_label_poses_as_another_namespace(cluster):
    lines = await check(*cluster, LogQuery(namespace="bank"))
    assert {line["uid"] for line in lines} == {"bank.web-1"} and len(lines) == len(TEXTS)


def test_the_manifest_lets_nobody_read_or_write_without_the_password(cluster):
    victoria, _ = cluster
    for path in ("/select/logsql/query?query=*", "/insert/jsonline", "/internal/select/query", "/metrics"):
        with pytest.raises(urllib.error.HTTPError, match="401") as raised:
            victoria.get(path, replace(victoria.endpoint, basic_auth_file=""))
        raised.value.close()
    assert victoria.get("/health", replace(victoria.endpoint, basic_auth_file="")) == b"OK"


async def test_the_longest_lines_keep_all_their_bytes(node, victoria):
    labels = {f"key-{n}": "v" * 60 for n in range(500)}
    node.write(source(labels=labels), [b"\xff" * (1 << 20), "\x01" * (1 << 20), "é" * (1 << 20) + "cut", "short"])
    await ship(node, victoria)
    await until(lambda: len(victoria.rows("* | fields _time")) == 4)
    lines = await check(victoria, {"a": node}, LogQuery())
    assert [line.get("truncated") for line in lines] == [None, None, True, None]


async def test_a_failing_store_makes_the_result_partial(victoria):
    async def check_notice(endpoint, reason):
        notice, end = await search(endpoint, LogQuery())
        assert notice["notice"]["reason"] == "StoreUnavailable" and reason in notice["notice"]["message"]
        assert end == {"end": True, "partial": True}

    await check_notice(replace(victoria.endpoint, basic_auth_file=""), "401")
    await check_notice(replace(victoria.endpoint, ca_file=""), "its certificate is not valid")
    await check_notice(replace(victoria.endpoint, basic_auth_file="/nonexistent"), "cannot be read")
    victoria.kill()
    await check_notice(victoria.endpoint, "connection refused")


async def test_follow_shows_late_lines_once_and_survives_an_outage(node, victoria, tmp_path):
    seen, tasks = [], TaskSet("test")

    async def follow():
        query = LogQuery(namespace="shop", grep="^line", tail=1, limit=4, follow=True)
        async with aclosing(victorialogs.search(victoria.endpoint, query)) as chunks:
            async for chunk in chunks:
                for record in map(json.loads, chunk.splitlines()):
                    seen.append(record.get("message") or record.get("notice", {}).get("reason") or next(iter(record)))

    async def write(node, text):
        node.write(source(), [text, "other"])
        node.write(source("bank"), [text])
        shutil.rmtree(node.directory / "positions", ignore_errors=True)
        await ship(node, victoria)
        victoria.get("/internal/force_flush")

    node.clock = time.time_ns()
    late = Node(tmp_path / "late", "b", node.clock - 120 * SECOND)
    early = Node(tmp_path / "early", "c", node.clock - 180 * SECOND)
    await write(early, "line before the tail")
    await write(node, "line 1")
    await until(lambda: len(victoria.rows("*")) == 6)
    tasks.spawn(follow())
    try:
        await until(lambda: "caughtUp" in seen)
        await write(node, "line 2")
        await until(lambda: "line 2" in seen)
        await write(late, "line 3")
        await until(lambda: "line 3" in seen)
        victoria.kill()
        await until(lambda: "StoreUnavailable" in seen)
        victoria.start()
        await until(lambda: "StoreAvailable" in seen)
        await write(node, "line 4")
        await until(lambda: "end" in seen)
    finally:
        await tasks.close()
        late.store.close()
        early.store.close()
    assert seen == ["line 1", "caughtUp", "line 2", "line 3", "StoreUnavailable", "StoreAvailable", "line 4", "end"]
