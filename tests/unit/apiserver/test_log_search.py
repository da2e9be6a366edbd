"""Goal: /knarr/v1/logs shows users only what RBAC allows, merges the nodes' results, names every node that fails, and
limits what a search can hold. Method: the SDK against a server in this process, with scripted nodes on loopback."""

import itertools
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from knarr import Client
from knarr.apiserver import streams
from knarr.apiserver.http import User
from knarr.apiserver.log_search import fan_out, nodes, victorialogs
from knarr.client.errors import (
    BadRequest,
    ConnectionFailed,
    Forbidden,
    InputError,
    NotFound,
    TooManyRequests,
    Unauthorized,
)
from knarr.client.impersonation import with_impersonation
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.log_search import LogNotice, PartialResult
from knarr.conventions.shared_settings import settings_annotation
from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.logs.query import SEARCH_PATH, LogQuery
from knarr.logs.settings import LogEndpoint, LogSettings

from tests.support.log_nodes import CAUGHT_UP, END, line, live, mock_cluster, stored
from tests.support.polling import eventually

RBAC = "rbac.authorization.k8s.io/v1"
# user: the namespace of the binding, the resource and its names
GRANTS = {
    "team": ("default", "pods/log", []),
    "one-pod": ("default", "pods/log", ["web"]),
    "pod-reader": ("", "pods", []),
    "auditor": ("", "pods/log", []),
    "operator": ("", "nodes/log", []),
    "one-node": ("", "nodes/log", ["a"]),
    "local-operator": ("default", "nodes/log", []),
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with mock_cluster(tmp_path_factory.mktemp("logs")) as made:
        for user, (namespace, resource, names) in GRANTS.items():
            rule = {"apiGroups": [""], "verbs": ["get"], "resources": [resource], "resourceNames": names}
            head = {"apiVersion": RBAC, "metadata": {"name": user}}
            binding = {"roleRef": {"kind": "ClusterRole", "name": user}, "subjects": [{"kind": "User", "name": user}]}
            binding["subjects"].append({"kind": "Group", "name": user})
            made.client.create(head | {"kind": "ClusterRole", "rules": [rule]})
            made.client.create(head | binding | {"kind": "RoleBinding" if namespace else "ClusterRoleBinding"})
        yield made


@pytest.fixture
def mocks(server, monkeypatch):
    monkeypatch.setattr(fan_out, "RECONNECT_SECONDS", (0.01, 0.05))
    monkeypatch.setattr(nodes, "LIST_SECONDS", 0.0)
    yield server
    server.clear()


def connect(mocks, user, *groups):
    connection = load_kubeconfig(mocks.cluster.kubeconfig)
    return Client.sync(replace(connection, headers=with_impersonation((), user, "", groups)))


def messages(lines, count=None):
    return [each.message for each in itertools.islice(lines, count)]


def partial_search(client, **options):
    """The messages, the notices and the nodes of a search that must be partial."""
    found, notices = [], []
    with pytest.raises(PartialResult) as raised:
        for each in client.search_logs(on_notice=notices.append, **options):
            found.append(each.message)
    return found, [str(notice) for notice in notices], raised.value.nodes


@pytest.mark.parametrize(
    ("options", "allowed"),
    [
        ({}, {"team", "auditor"}),
        ({"node": "a"}, {"team", "auditor"}),
        ({"target": "web"}, {"team", "one-pod", "auditor"}),
        ({"target": "deployment/web"}, {"team", "auditor"}),
        ({"target": "other"}, {"team", "auditor"}),
        ({"namespace": "shop"}, {"auditor"}),
        ({"namespace": "*"}, {"auditor"}),
        ({"namespace": "*", "target": "web"}, {"auditor"}),
        ({"system": True}, {"operator"}),
        ({"system": True, "node": "a"}, {"operator", "one-node"}),
    ],
)
def test_only_allowed_searches_reach_a_node(mocks, options, allowed):
    node, passed = mocks.add("a", stored()), set()
    for user in (*GRANTS, "nobody", "system:node:a"):
        with connect(mocks, user, *["system:nodes"] * user.startswith("system:node")) as client:
            try:
                list(client.search_logs(**options))
                passed.add(user)
            except Forbidden as error:
                assert f'User "{user}" cannot get resource' in error.message
    assert (passed, len(node.queries)) == (allowed, len(allowed))


def test_an_anonymous_search_is_rejected_and_other_methods_need_a_role(mocks):
    connection = replace(load_kubeconfig(mocks.cluster.kubeconfig), certificate=b"", key=b"", files=None)
    with Client.sync(connection) as client, pytest.raises(Unauthorized):
        list(client.search_logs())
    with connect(mocks, "system:anonymous") as client, pytest.raises(Forbidden, match="pods/log"):
        list(client.search_logs())
    with connect(mocks, "auditor") as client:
        for method, path in (("POST", SEARCH_PATH), ("GET", f"{SEARCH_PATH}/x"), ("GET", "/knarr/v1/members")):
            with pytest.raises(Forbidden):
                client.http.request(method, path)


def test_a_repeated_parameter_is_executed_as_it_was_authorized(mocks):
    node = mocks.add("a", stored())
    with connect(mocks, "team") as client:
        client.http.request("GET", f"{SEARCH_PATH}?namespace=default&namespace=shop")
        with pytest.raises(Forbidden):
            client.http.request("GET", f"{SEARCH_PATH}?namespace=&namespace=default")
    assert [replace(each, since=None) for each in node.queries] == [LogQuery(namespace="default")]


def test_a_namespaces_roles_do_not_reach_the_lines_of_an_earlier_one_of_that_name(mocks):
    node = mocks.add("a", stored())
    created = parse_nanoseconds(mocks.client.get("namespaces", "default")["metadata"]["creationTimestamp"])
    for user, bounds, sent in (
        ("auditor", "", (None, None)),
        ("team", "", (created, None)),
        ("team", "&since=1&until=2", (created, created)),
        ("team", f"&since={created + 1}", (created + 1, None)),
    ):
        with connect(mocks, user) as client:
            client.http.request("GET", f"{SEARCH_PATH}?namespace=default{bounds}")
        assert (node.queries[-1].since, node.queries[-1].until) == sent


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("namespace=default&system=true", "knarr's own logs have no namespace"),
        ("namespace=default&component=server", "only knarr's own logs have a component"),
        ("namespace=default&grep=(", "^invalid .*$"),
        pytest.param("grep=" + "a" * 4097, "more than 4096 characters", id="long"),
        pytest.param("grep=(?si)" + "%5Ba%5D%5CpL" * 9, "more than 16 classes", id="folded"),
        ("namespace=default&tail=-1", "tail must be a number"),
        ("namespace=default&follow=true&until=1", "until cannot be combined with follow"),
        ("namespace=default&pods=web", "unknown parameter 'pods'"),
    ],
)
def test_an_invalid_query_is_rejected(mocks, query, message):
    node = mocks.add("a", stored())
    with pytest.raises(BadRequest, match=message):
        mocks.client.http.request("GET", f"{SEARCH_PATH}?{query}")
    assert not node.queries


@pytest.mark.parametrize(
    "options",
    [
        {"since": "2x"},
        {"since": "-1h"},
        {"since": datetime(2026, 1, 1)},
        {"until": "2026-13-01T00:00:00Z"},
        {"since": "1h", "until": "2h"},
        {"tail": -1},
        {"target": "service/web"},
        {"target": "pod/"},
        {"system": True, "namespace": "shop"},
        {"grep": "\udcff"},
    ],
)
def test_the_sdk_rejects_invalid_arguments(mocks, options):
    with pytest.raises(InputError):
        list(mocks.client.search_logs(**options))


async def test_the_node_gets_the_whole_query_and_the_line_has_all_fields(mocks):
    fields = {"attempt": 2, "workload": "Job/j", "owners": ["Job/j"], "labels": {"a": "b"}, "truncated": True}
    node = mocks.add("a", stored(line("a", 1, "\ufffd", messageBase64="/w==", **fields)))
    until, before = datetime(2200, 1, 1, tzinfo=UTC), time.time_ns()
    async with mocks.cluster.connect() as client:
        options = {"container": "c", "labels": {"a": "b"}, "grep": "a+ &%41é", "where": {"ok": True, "n": 5}}
        lines = client.search_logs("job/j", since=timedelta(hours=2), until=until, limit=5, node="a", **options)
        [found] = [each async for each in lines]
    [query] = node.queries
    assert before <= query.since + 7200 * 10**9 <= time.time_ns()
    assert replace(query, since=None) == LogQuery(
        namespace="default",
        workload="Job/j",
        container="c",
        label_selector="a=b",
        grep="a+ &%41é",
        where=("ok=true", "n=5"),
        until=parse_nanoseconds("2200-01-01T00:00:00Z"),
        limit=5,
    )
    assert (found.data, found.message, found.time) == (b"\xff", "\ufffd", datetime(2026, 1, 31, 10, 0, 1, tzinfo=UTC))
    assert {name: getattr(found, name) for name in fields} == fields | {"owners": ("Job/j",)}


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, "a1 b2 b3 a4 a5 b6"),
        ({"tail": 3}, "a4 a5 b6"),
        ({"tail": 0}, ""),
        ({"limit": 2}, "a1 b2"),
        ({"limit": 0}, ""),
        ({"tail": 4, "limit": 2}, "b3 a4"),
        ({"node": "b"}, "b2 b3 b6"),
    ],
)
def test_nodes_are_merged_by_time(mocks, options, expected):
    def script(name, seconds):
        lines = [line(name, second) for second in seconds]
        return lambda query: [*lines[max(0, 3 - query.tail) if query.tail is not None else 0 :][: query.limit], END]

    mocks.add("a", script("a", (1, 4, 5)))
    mocks.add("b", script("b", (2, 3, 6)))
    mocks.register("hollow", "", 0, "hollow://1")
    mocks.register("stand-in", "", 0, "")
    assert messages(mocks.client.search_logs(**options)) == expected.split()


def test_an_unknown_node_is_not_found(mocks):
    with pytest.raises(NotFound, match='nodes "x" not found'):
        list(mocks.client.search_logs(node="x"))


def test_failing_nodes_are_named_and_the_others_are_shown(mocks):
    mocks.add("a", stored(line("a", 1), line("a", 9)))
    mocks.add("busy", lambda query: 429)
    mocks.add("cut", lambda query: [line("cut", 2), line("cut", 3)[:50]])
    mocks.add("early-end", stored(b'{"end":true,"partial":false}\n', line("early-end", 4)))
    mocks.add("forger", stored(line("forger", 5), line("a", 6)))
    mocks.add("impostor", stored(line("impostor", 7)), certificate="elsewhere")
    mocks.add("kubelet", lambda query: 404)
    mocks.register("nowhere", "", 0)
    mocks.register("stopped", "127.0.0.1", 1)
    found, notices, unavailable = partial_search(mocks.client)
    assert found == ["a1", "cut2", "forger5", "a9"]
    why = {
        "busy": "it responded with 429: no",
        "cut": "its response was cut off",
        "forger": "it sent an invalid record",
        "impostor": "its certificate is not valid",
        "kubelet": "it stores no logs, because it runs a kubelet",
        "nowhere": "it has no valid address and port",
        "stopped": "connection refused",
    }
    assert sorted(notices) == [f"node {node}: lines are missing: {reason}" for node, reason in why.items()]
    assert sorted(unavailable) == list(why)


@pytest.mark.parametrize("responds", [False, True])
def test_a_silent_node_is_named(mocks, monkeypatch, responds):
    monkeypatch.setattr(nodes, "SILENCE_SECONDS_MAX", 0.2)
    over = threading.Event()
    silence = (b"\n" for _ in iter(over.wait, True))
    mocks.add("a", lambda query: silence if responds else list(silence))
    assert partial_search(mocks.client) == ([], ["node a: lines are missing: it did not respond for 0.2 s"], ("a",))
    over.set()


def test_an_overloaded_master_waits_longer_for_a_node(mocks, monkeypatch):
    monkeypatch.setattr(nodes, "SILENCE_SECONDS_MAX", 0.05)
    monkeypatch.setattr("knarr.kits.patience.slowdown", lambda: 10_000)
    respond = stored(line("a", 1))
    mocks.add("a", lambda query: time.sleep(0.3) or respond(query))
    assert messages(mocks.client.search_logs()) == ["a1"]


def test_a_notice_is_a_warning_and_does_not_make_the_result_partial(mocks):
    mocks.add("a", stored(b'{"notice":{"reason":"Retention","message":"too old","lines":7}}\n', line("a", 1)))
    with pytest.warns(LogNotice, match=r"node a: too old \(lines: 7\)"):
        assert messages(mocks.client.search_logs()) == ["a1"]


def test_a_tail_beyond_its_memory_is_partial(mocks, monkeypatch):
    monkeypatch.setattr(fan_out, "TAIL_BYTES_MAX", 2 * len(line("a", 1)))
    mocks.add("a", stored(line("a", 1), line("a", 3)))
    mocks.add("b", stored(line("b", 2), line("b", 4)))
    found, [notice], unavailable = partial_search(mocks.client, tail=3)
    assert (found, unavailable) == (["a3", "b4"], ()) and notice.endswith("search by time instead (lines: 1)")


def test_long_lines_pass_until_their_sum_exceeds_the_memory_of_a_search(mocks):
    text = "\0" * (1 << 20)
    for name in "abc":
        mocks.add(name, stored(line(name, 1, text)))
    assert messages(mocks.client.search_logs()) == [text] * 3
    for name in "def":
        mocks.add(name, stored(line(name, 1, text)))
    found, notices, unavailable = partial_search(mocks.client)
    assert len(found) + len(unavailable) == 6 and all("too long to merge" in notice for notice in notices)


def test_a_client_that_does_not_read_stops_the_node_and_one_that_leaves_ends_its_request(mocks):
    piece, sent = line("a", 1, "x" * 60_000), []
    node = mocks.add("a", lambda query: (sent.append(1) or piece for _ in range(20_000)))
    with connect(mocks, "team") as client, closing(client.search_logs()) as lines:
        next(lines)
        counts = [0]
        eventually(lambda: counts.append(len(sent)) or counts[-1] == counts[-2], step=0.3)
        assert node.open, "all 1.2 GB were read"
    eventually(lambda: not node.open)


def test_a_search_that_is_not_read_for_too_long_is_cut_off(mocks, monkeypatch):
    monkeypatch.setattr(streams, "STALL_SECONDS_MAX", 0.1)
    node = mocks.add("a", lambda query: itertools.repeat(line("a", 1, "x" * 60_000)))
    lines = mocks.client.search_logs()
    next(lines)
    eventually(lambda: not node.open)
    with pytest.raises(ConnectionFailed, match="cut off"):
        list(lines)


def test_follow_continues_without_duplicates_when_nodes_come_back_or_join(mocks):
    first, second, notices = queue.Queue(), queue.Queue(), []
    responses = [
        itertools.chain([line("a", 1), line("a", 3), CAUGHT_UP], live(first)),
        503,
        itertools.chain([line("a", 1), line("a", 3), line("a", 5), line("a", 5, "too"), CAUGHT_UP], live(second)),
    ]
    node = mocks.add("a", lambda query: responses.pop(0))
    mocks.add("b", lambda query: itertools.chain([line("b", 2), CAUGHT_UP], live(queue.Queue())))
    mocks.add("disabled", stored(b'{"notice":{"reason":"Disabled","message":"off"}}\n'))
    with closing(mocks.client.search_logs(follow=True, limit=7, on_notice=notices.append)) as lines:
        assert messages(lines, 3) == ["a1", "b2", "a3"]
        first.put(line("a", 5))
        assert messages(lines, 1) == ["a5"]
        first.put(None)
        assert messages(lines, 1) == ["too"]
        second.put(line("a", 6))
        assert messages(lines, 1) == ["a6"]
        mocks.add("c", lambda query: itertools.chain([line("c", 7), CAUGHT_UP], live(queue.Queue())))
        assert messages(lines, 1) == ["c7"]
        with pytest.raises(PartialResult):
            next(lines)
    reasons = [(notice.node, notice.reason) for notice in notices]
    assert reasons == [("disabled", "Disabled"), ("a", "NodeUnavailable"), ("a", "NodeAvailable")]
    eventually(lambda: not node.open)


def test_searches_that_start_slowly_leave_threads_for_others(mocks, monkeypatch):
    waiting, release = [], threading.Event()
    monkeypatch.setattr(LogQuery, "compile", lambda query: query.grep and (waiting.append(1) or release.wait()))
    with connect(mocks, "team") as client, ThreadPoolExecutor(4) as threads, ExitStack() as stack:
        stack.callback(release.set)
        path = f"{SEARCH_PATH}?namespace=default&grep=slow"
        slow = [threads.submit(client.http.request, "GET", path) for _ in range(4)]
        eventually(lambda: len(waiting) == 4)
        assert mocks.cluster._server.gateway.call(User("team"), "GET", f"{path}&timeout=10ms")[0] == 504
        assert messages(mocks.client.search_logs()) == []
    assert [each.result().strip() for each in slow] == [b'{"end":true,"partial":false}'] * 4


def endless(query):
    return itertools.chain([line("a", 1), CAUGHT_UP], live(queue.Queue()))


def test_searches_are_limited_for_a_user_and_for_all_but_hold_no_thread(tmp_path, monkeypatch):
    """More searches stay open than the server has threads for cold routes."""
    monkeypatch.setattr(streams, "TOTAL_WEIGHT_MAX", 20 * 32)
    monkeypatch.setattr("knarr.client.outages.OUTAGE_SECONDS_MAX", 0)
    with mock_cluster(tmp_path) as mocks, ExitStack() as stack:
        stack.callback(mocks.clear)
        node = mocks.add("a", endless)
        role = {"kind": "ClusterRole", "name": "cluster-admin"}
        binding = {"apiVersion": RBAC, "kind": "ClusterRoleBinding", "metadata": {"name": "g"}, "roleRef": role}
        mocks.client.create(binding | {"subjects": [{"kind": "Group", "name": "g"}]})

        def begin(user, group="g"):
            lines = stack.enter_context(connect(mocks, user, group)).search_logs(follow=True)
            assert next(stack.enter_context(closing(lines))).message == "a1"
            return lines

        searches = [begin(f"system:serviceaccount:shop:{n}") for n in range(16)]
        with pytest.raises(TooManyRequests, match="log searches for one user"):
            begin("system:serviceaccount:shop:another")
        searches += [begin("another") for _ in range(4)]
        with pytest.raises(TooManyRequests, match="log searches for all users"):
            begin("late")
        begin("root", "system:masters").close()
        searches[0].close()
        eventually(lambda: len(node.open) == 19)

        def admitted():
            try:
                return begin("late")
            except TooManyRequests:
                return None

        eventually(admitted)


def test_a_stopping_server_ends_its_searches_and_the_client_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr("knarr.client.outages.OUTAGE_SECONDS_MAX", 0)
    with mock_cluster(tmp_path) as mocks, Client.sync(mocks.cluster.kubeconfig) as client:
        node = mocks.add("a", endless)
        lines = client.search_logs(follow=True)
        next(lines)
        mocks.cluster.stop()
        with pytest.raises(ConnectionFailed, match="connection refused"):
            next(lines)
        eventually(lambda: not node.open)
        mocks.servers["a"].stop()


def test_a_search_in_an_external_store_names_the_hosts_that_send_nothing_there(mocks, monkeypatch):
    async def no_lines(_search):
        yield []

    context = mocks.cluster._server._context
    monkeypatch.setattr(context, "logs", LogSettings(store=LogEndpoint("http://127.0.0.1:9")))
    monkeypatch.setattr(victorialogs._Search, "run", no_lines)
    status = {"nodeInfo": {"containerRuntimeVersion": "containerd://2"}}
    for name, values in {"a": {"logs-store": "fingerprint 1"}, "b": {"logs-store": "none"}, "old": {}}.items():
        metadata = {"name": name, "annotations": settings_annotation(values)}
        mocks.client.create({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})
    _, (notice,), absent = partial_search(mocks.client)
    assert absent == ("b",) and "lacks the setting logs.store" in notice
    assert list(mocks.client.search_logs(node="a")) == []
