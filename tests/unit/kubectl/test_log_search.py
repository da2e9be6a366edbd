"""Goal: `logs` turns its flags into the right search, prints lines exactly to a pipe and safely to a terminal, and
rejects what a search cannot do. Method: the command in this process, against a server with scripted nodes."""

import json
import sys
from dataclasses import replace

import pytest
from knarr.apiserver.routes.logs import ROUTES
from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.kubectl.main import main
from knarr.logs.query import LogQuery

from tests.cluster.diagnosis.manifests import deployment
from tests.support.log_nodes import line, mock_cluster, stored

TIME = "2026-01-31T10:00:01.000000000Z"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with mock_cluster(tmp_path_factory.mktemp("logs")) as made:
        yield made


@pytest.fixture
def logs(server, capsysbinary):
    def run(arguments):
        code = main(["logs", "--kubeconfig", str(server.cluster.kubeconfig), *arguments.split()], "knarr")
        out, err = capsysbinary.readouterr()
        return code, out, err.decode()

    yield run
    server.clear()


@pytest.mark.parametrize(
    ("arguments", "fields"),
    [
        ("web --history", {"pod": "web"}),
        ("pod/web c --history", {"pod": "web", "container": "c"}),
        ("deploy/web --history -c c --tail 5", {"workload": "Deployment/web", "container": "c", "tail": 5}),
        ("-n shop --grep a|b --limit 3", {"namespace": "shop", "grep": "a|b", "limit": 3}),
        ("--grep=", {}),
        ("--grep a -i", {"grep": "(?i)a"}),
        (
            "-A -l a=b --where c=d,e --where f!=g",
            {"namespace": "", "label_selector": "a=b", "where": ("c=d,e", "f!=g")},
        ),
        (
            f"--until {TIME} --since-time 1970-01-01T01:00:00.5+01:00",
            {"until": parse_nanoseconds(TIME), "since": 5 * 10**8},
        ),
        ("--system --component agent --node a", {"namespace": "", "system": True, "component": "agent"}),
    ],
)
def test_flags_become_the_query(server, logs, arguments, fields):
    node = server.add("a", stored())
    assert logs(arguments)[2].startswith("No lines found. Searched ")
    assert node.queries[0] == replace(LogQuery(namespace="default"), **fields)


@pytest.mark.parametrize("arguments", ["web", "-l a=b --since 1h", "web --history=false", "-n shop --since 2h"])
def test_the_forms_of_kubectl_never_search(server, logs, arguments):
    node = server.add("a", stored(line("a", 1)))
    assert logs(arguments)[1] == b"" and not node.queries


@pytest.mark.parametrize(
    ("arguments", "printed"),
    [
        ("--history", "a1"),
        ("--history --prefix --timestamps", f"[pod/web/c] {TIME} a1"),
        ("-A --prefix", "[default/pod/web/c] a1"),
        ("--system --prefix", "[node/a/agent] a1"),
        ("-o json", line("a", 1).decode().rstrip()),
    ],
)
def test_lines_are_printed_in_the_requested_form(server, logs, arguments, printed):
    server.add("a", stored(line("a", 1, **({"component": "agent"} if "--system" in arguments else {}))))
    assert logs(arguments) == (0, f"{printed}\n".encode(), "")


def test_control_characters_are_exact_in_a_pipe_and_escaped_on_a_terminal(server, logs, monkeypatch):
    text, notice = "\x1b[2J\r\t\x7f\x9bé", b'{"notice":{"reason":"Damaged","message":"\\u001b[2J\\n"}}\n'
    server.add("a", stored(notice, line("a", 1, text, pod="p\x07"), line("a", 2, "\ufffd", messageBase64="mw==")))
    warning = "Warning: node a: \\x1b[2J\n"
    assert logs("--history") == (0, text.encode() + b"\n\x9b\n", warning)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    escaped = "[pod/p\\x07/c] \\x1b[2J\\r\t\\x7f\\x9bé\n[pod/web/c] \\x9b\n"
    assert logs("--history --prefix") == (0, escaped.encode(), warning)
    first = logs("-o json")[1].decode().split("\n")[0]
    assert first.isprintable() and json.loads(first)["message"] == text


def test_a_warning_gives_the_number_of_lost_lines_once(server, logs):
    server.add("a", stored(b'{"notice":{"reason":"Damaged","message":"7 lines were lost","lines":7}}\n', line("a", 1)))
    assert logs("--history") == (0, b"a1\n", "Warning: node a: 7 lines were lost\n")


def test_a_partial_result_fails_after_its_lines(server, logs):
    server.add("a", stored(line("a", 1, truncated=True)))
    server.register("b", "127.0.0.1", 1)
    code, out, err = logs("--history")
    assert (code, out) == (1, b"a1\n")
    assert err.splitlines() == [
        "Warning: node b: lines are missing: connection refused",
        f"Warning: the line of pod/web/c at {TIME} was too long and is cut",
        "error: the result is partial; unavailable nodes: b",
    ]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("web --history -p", "--previous cannot be used in a search"),
        ("--grep a --limit-bytes 5", "--limit-bytes cannot be used in a search"),
        ("--grep (", "invalid"),
        ("--where level", "KEY=VALUE"),
        ("-o yaml", "--output must be json"),
        ("-o json --prefix", "cannot be used with --output json"),
        ("--system -n shop", "--system cannot be used with"),
        ("--component agent", "--component needs --system"),
        ("--system --component agnet", "unknown component 'agnet'"),
        ("--until 1h -f", "--until cannot be used with --follow"),
        ("--until yesterday", "--until must be a time ago such as 2h"),
        ("--history --since-time 2026-13-01", "--since-time must be"),
        ("--since 1h --until 2h", "since is later than until"),
        ("-i", "-i needs --grep"),
        ("--grep a -C 1 -f", "cannot be used with --follow"),
        ("--limit 0", "--limit must be greater than 0"),
        ("pod/ --history", "the name of the Pod is missing"),
        ("service/web --history", "services own no pods"),
        ("--node x", 'nodes "x" not found'),
        ("-A --as joe", 'User "joe" cannot get resource "pods/log" in API group "" at the cluster scope'),
    ],
)
def test_a_mistake_gets_one_line(logs, arguments, message):
    code, out, err = logs(arguments)
    assert (code, out, err.count("\n")) == (1, b"", 1) and message in err, err


@pytest.mark.parametrize("arguments", ["--history", "--history --as joe"])
def test_a_server_without_the_route_gets_one_line(server, logs, arguments):
    """It responds with 404 to an administrator, and with 403 to others."""
    server.cluster._server.remove_route(ROUTES[0])
    try:
        code, _, err = logs(arguments)
    finally:
        server.cluster._server.add_route(ROUTES[0])
    assert (code, err.count("\n")) == (1, 1) and "this server cannot search logs" in err


@pytest.mark.parametrize(
    ("arguments", "code", "ending"),
    [
        ("deploy/store --grep a -c c", 0, 'Searched deployment/store in namespace default, container c, matching "a".'),
        ("store --history", 1, "there is no pod store; did you mean deployment/store?"),
        ("store -A", 1, "did you mean deployment/store?"),
        ("deploy/stroe --history", 1, "there is no deployment stroe; did you mean deployment/store?"),
        ("-n defualt --history", 1, "namespace defualt does not exist; did you mean -n default?"),
    ],
)
def test_an_empty_search_says_what_it_searched_and_what_is_missing(server, logs, arguments, code, ending):
    server.client.apply(deployment(name="store", replicas=0))
    server.add("a", stored())
    result = logs(arguments)
    assert result[0] == code and result[2].endswith(f"{ending}\n")


def test_a_deleted_pod_with_other_lines_is_no_error(server, logs):
    server.add("a", lambda query: stored(*[line("a", 1)] * (not query.grep))(query))
    assert logs("web --grep nothing")[0] == 0


def test_a_time_ago_may_have_days(server, logs):
    node = server.add("a", stored())
    assert logs("--since 2d12h --until 1d")[0] == 0
    assert round((node.queries[0].until - node.queries[0].since) / 3600e9) == 36


def test_a_terminal_gets_a_prefix_for_several_pods_and_no_color_codes(server, logs, monkeypatch):
    server.add("a", stored(line("a", 1, "\x1b[31mERR\x1b[0m a")))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert logs("--history")[1] == b"[pod/web/c] ERR a\n"
    assert logs("web --history")[1] == logs("--history --prefix=false")[1] == b"ERR a\n"


def test_context_lines_surround_each_match_once(server, logs):
    def respond(query):
        times = {second: parse_nanoseconds(TIME) + (second - 1) * 10**9 for second in range(1, 15)}
        found = [second for second, time in times.items() if (query.since or 0) <= time < (query.until or 1 << 63)]
        found = [3, 4, 7, 11] if query.grep else found[-(query.tail or 0) :][: query.limit]
        return stored(*(line("a", second) for second in found))(query)

    server.add("a", respond)
    assert logs("--grep x -C 1")[1].replace(b"\n", b" ") == b"a2 a3 a4 a5 a6 a7 a8 -- a10 a11 a12 "


def test_a_finished_job_without_pods_gets_its_stored_log(server, logs):
    client = server.cluster.client
    spec = {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "task", "image": "i"}]}}}
    job = client.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "nightly"}, "spec": spec})
    failure = [{"type": each, "status": "True", "reason": "Limit"} for each in ("FailureTarget", "Failed")]
    client.patch(job, {"status": {"conditions": failure, "startTime": TIME}}, subresource="status")
    created = parse_nanoseconds(job.metadata.creationTimestamp)
    node = server.add(
        "a", stored(line("a", 0, "the reason", time=job.metadata.creationTimestamp.replace("Z", ".000000000Z")))
    )
    notice = "job.batch/nightly has no pod, and has failed: Limit; this is its stored log\n"
    assert logs("job/nightly") == (0, b"the reason\n", notice)
    assert node.queries[0] == LogQuery(namespace="default", workload="Job/nightly", container="task", since=created)
