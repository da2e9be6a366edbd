"""Goal: each route of the node gives kubelet's response or error. Method: pods as values, and a runtime whose URLs
repeat the request."""

import json
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.host.cgroups import CgroupCounters
from knarr.agent.log_store.search import TooManySearches
from knarr.agent.node.machine import Machine
from knarr.agent.pods.podspec import AGENT_LABEL, NodeFacts
from knarr.agent.pods.status import RESTARTING_ALL
from knarr.agent.runtime import Container, ContainerState, ContainerStats, RuntimeCallError, Sandbox
from knarr.agent.server import handlers as module
from knarr.agent.server.handlers import Handlers, Response, StreamResponse, Upgrade
from knarr.client import ApiError

from tests.support.scrapes import Scrape

RUNNING, EXITED = ContainerState.RUNNING, ContainerState.EXITED
MACHINE = Machine(2, 1000, 600, 9000, 8000, 5, 50, memory_rss=111, memory_used=700, nano_cores=333)


def sandbox(name, attempt=0, ready=True):
    return Sandbox(name, "p", "ns", "u", attempt, ready, attempt)


class Node:
    """A node with the pod ns/p, whose container `c` runs, and whose container `done` has exited."""

    def __init__(self, directory):
        self.facts = NodeFacts("i", "n", (), 1000, directory, directory, real=False)
        metadata = {"name": "p", "namespace": "ns", "uid": "u"}
        spec = {"containers": [{"name": name, "image": "i"} for name in ("c", "done", "late")]}
        containers = [Container("c0", "s", "c", 0, EXITED, 1), Container("c1", "s", "c", 1, RUNNING, 2)]
        containers.append(Container("d0", "s", "done", 0, EXITED, 1))
        containers.append(Container("l0", "s", "late", 0, ContainerState.CREATED, 1))
        self.pod = SimpleNamespace(
            pod={"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": spec},
            sandboxes={each.id: each for each in (sandbox("old"), sandbox("s", 1), sandbox("stopped", 2, False))},
            containers={each.id: each for each in containers},
            probe_counts={("c", "Liveness", "failed"): 3},
            volume_statistics=AsyncMock(return_value=[{"name": "v"}]),
        )
        self.runtime = Mock(stats=AsyncMock(return_value=[ContainerStats("c1", 10**9, 4 * 10**9, 30, 20, 7, 9)]))
        for verb in ("exec", "attach", "port_forward"):
            setattr(self.runtime, f"{verb}_url", AsyncMock(side_effect=self._url(verb)))
        self.volumes = Mock()

    @staticmethod
    def _url(verb):
        return lambda *arguments, **flags: " ".join([verb, *map(str, arguments), *filter(flags.get, flags)])

    def handlers(self, **options):
        return Handlers(
            self.runtime, lambda: self.facts, lambda: [self.pod], lambda: MACHINE, str, self.volumes, **options
        )

    async def request(self, line, **options):
        method, target = line.split()
        path, _, parameters = target.partition("?")
        query = {}
        for name, _, value in (each.partition("=") for each in parameters.split("&") if each):
            query.setdefault(name, []).append(value)
        return await self.handlers(**options).handle(method, path, query, body=b"body")

    async def text(self, line, **options):
        """The URL of an upgrade, the content of a stream, or the code and the body of a response."""
        match await self.request(line, **options):
            case Upgrade(url):
                return url
            case StreamResponse(_, chunks):
                return b"".join([chunk async for chunk in chunks]).decode()
            case Response(code, _, body):
                return f"{code} {body.decode().strip()}"


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(module.host_logs, "DIRECTORY", tmp_path)
    monkeypatch.setattr(module, "read_cpu_ns", lambda: 77)
    monkeypatch.setattr(module.disk_io, "read_machine_io", Mock(return_value={}))
    return Node(tmp_path)


async def chunks(*texts):
    for text in texts:
        yield text if isinstance(text, bytes) else text.encode()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("POST /exec/ns/p/c?command=ls&command=-l&output=1", "exec c1 ['ls', '-l'] stdout"),
        ("GET /exec/ns/p/u/c?command=sh&stdin=true&stderr=1", "exec c1 ['sh'] stdin stderr"),
        ("POST /exec/ns/p/c?command=sh&tty=1&input=1&error=1", "exec c1 ['sh'] tty stdin"),
        ("POST /attach/ns/p/c?error=1&stdout=1&stdout=0", "attach c1 stderr"),
        ("POST /attach/ns/p/c?error=1&tty=1", "400 you must specify at least 1 of stdin, stdout, stderr"),
        ("POST /exec/ns/p/c?output=1", "400 you must specify at least one command for the container"),
        ("POST /exec/ns/p/other-uid/c", "404 pod does not exist"),
        ("POST /exec/other/p/c", "404 pod does not exist"),
        ("POST /exec/ns/p/nope", '404 container "nope" not found in pod "p"'),
        ("POST /exec/ns/p/done", '404 container not found ("done")'),
        ("POST /exec/ns/p/late", '400 container "late" in pod "p" is waiting to start: ContainerCreating'),
        ("POST /exec/ns/p", "404 404 page not found"),
        ("POST /exec/ns/p/u/c/more", "404 404 page not found"),
        ("POST /portForward/ns/p?port=1,80&ports=65535", "port_forward s [1, 80, 65535]"),
        ("GET /portForward/ns/p/u", "port_forward s []"),
        ("POST /portForward/ns/p/other-uid", "404 pod does not exist"),
        ("POST /portForward/ns/p/u/more", "404 404 page not found"),
        *((f"POST /portForward/ns/p?port={port}", f"400 invalid port '{port}'") for port in ("0", "65536", "x")),
        ("GET /containerLogs/ns/p/c", "404 failed to open log file: 1.log: no such file or directory"),
        ("HEAD /healthz", "200 ok"),
        ("GET /configz", "200 {}"),
        *((f"GET /{path}", "404 404 page not found") for path in ("logs/", "podFacts", "logSearch", "volumes")),
        *((f"GET /{path}", "404 404 page not found") for path in ("volumes/v/remove", "images/d")),
        *((f"POST /volumeJobs/{path}", "404 404 page not found") for path in ("backup", "channels/s")),
        *((f"POST /volumes/{name}/remove", f"400 not a volume name: {name}") for name in ("..", "a\0")),
    ],
)
async def test_a_request_gets_its_response(node, line, expected):
    assert await node.text(line) == expected


async def test_a_pod_without_a_running_sandbox_forwards_no_port(node):
    node.pod.sandboxes = {"s": sandbox("s", ready=False)}
    assert await node.text("POST /portForward/ns/p") == "404 pod is not running"


async def test_optional_routes_get_their_arguments(node):
    options = {
        "configz": {"a": 1},
        "pod_facts": AsyncMock(side_effect=lambda namespace: [namespace]),
        "list_volumes": AsyncMock(side_effect=lambda sizes: [sizes]),
        "search_logs": lambda query: chunks(query.namespace),
        "export_image": AsyncMock(side_effect=chunks),
        "volume_jobs": lambda: SimpleNamespace(start=chunks, channel_url="to {}".format),
    }
    expected = {
        "GET /configz": '200 {"a":1}',
        "GET /podFacts": '200 [""]',
        "GET /podFacts/ns": '200 ["ns"]',
        "GET /podFacts/ns/more": "404 404 page not found",
        "GET /volumes": "200 [true]",
        "GET /volumes?sizes=false": "200 [false]",
        "GET /logSearch?namespace=ns": "ns",
        "GET /images/digest": "digest",
        "POST /volumeJobs/backup": "backupbody",
        "GET /volumeJobs/backup": "404 404 page not found",
        "GET /volumeJobs/channels/secret": "to secret",
    }
    assert {line: await node.text(line, **options) for line in expected} == expected


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (LookupError(), 404),
        (ValueError("x"), 400),
        (ApiError(403, "Forbidden", "x"), 500),
        (TooManySearches("x"), 429),
        (RuntimeCallError("x"), 500),
        (RuntimeCallError("x", not_found=True), 404),
    ],
)
async def test_an_error_becomes_a_status_code(node, error, code):
    assert (await node.request("GET /images/d", export_image=AsyncMock(side_effect=error))).code == code


async def test_a_volume_stays_if_its_release_cannot_be_read(node):
    read_node = AsyncMock(side_effect=OSError("no master"))
    assert await node.text("POST /volumes/v/remove", read_node=read_node) == "500 cannot remove volume v: no master"
    assert await node.text("POST /volumes/v/remove") == "403 volume v has not been released"
    node.volumes.copies.return_value = []
    assert await node.text("POST /volumes/v/remove") == "403 volume v has not been released"
    node.volumes.remove.assert_not_called()


async def test_the_items_of_the_pod_list_have_no_kind(node):
    (item,) = json.loads((await node.request("GET /pods")).body)["items"]
    assert item.keys() == {"metadata", "spec"}


async def test_running_pods_are_listed_newest_first_with_all_running_containers(node):
    sandboxes = [Sandbox(name, name, "ns", name, 0, name != "b", age) for age, name in enumerate("abc")]
    containers = [Container("1", "b", "left", 0, RUNNING, 0), Container("2", "unknown", "lost", 0, RUNNING, 0)]
    node.runtime.sandboxes = AsyncMock(return_value=sandboxes)
    node.runtime.containers = AsyncMock(return_value=containers)
    items = json.loads((await node.request("GET /runningpods")).body)["items"]
    assert [(each["metadata"]["name"], len(each["spec"]["containers"])) for each in items] == [
        ("c", 0),
        ("b", 1),
        ("a", 0),
    ]
    node.runtime.sandboxes.assert_awaited_with({AGENT_LABEL: "i"})


async def test_a_real_node_serves_the_host_s_logs(node, tmp_path):
    node.facts = replace(node.facts, real=True)
    (tmp_path / "syslog").write_text("line")
    assert "syslog" in await node.text("GET /logs/") and await node.text("GET /logs/syslog") == "line"


def write_logs(directory):
    (directory / "ns_p_u/c").mkdir(parents=True)
    for attempt in range(2):
        (directory / f"ns_p_u/c/{attempt}.log").write_text(f"2026-01-01T00:00:00.000000000Z stdout F run {attempt}\n")


async def test_the_previous_log_after_a_restart_of_all_containers_is_found_by_its_count(node, tmp_path):
    write_logs(tmp_path)
    node.pod.containers = dict(reversed(node.pod.containers.items()))
    status = {"name": "c", "restartCount": 1, "lastState": {"terminated": dict(RESTARTING_ALL)}}
    ended = {"name": "late", "state": {"terminated": {}}}
    node.pod.pod["status"] = {"containerStatuses": [ended, status]}
    assert await node.text("GET /containerLogs/ns/p/c?previous=1") == "run 0\n"
    assert await node.text("GET /containerLogs/ns/p/late") == '400 container "late" in pod "p" is terminated'


async def test_a_parked_pod_is_loaded_for_its_log(node, tmp_path):
    write_logs(tmp_path)
    load_pod = AsyncMock(side_effect=lambda _namespace, name: node.pod if name == "parked" else None)
    for name in ("parked", "p"):
        assert await node.text(f"GET /containerLogs/ns/{name}/c", load_pod=load_pod) == "run 1\n"


async def test_a_followed_log_lasts_while_its_container_runs(node, tmp_path, monkeypatch):
    write_logs(tmp_path)
    monkeypatch.setattr(module, "read", read := Mock())
    await node.request("GET /containerLogs/ns/p/c?follow=1")
    is_running = read.call_args.args[2]
    assert await is_running()
    node.pod.containers["c1"] = replace(node.pod.containers["c1"], state=EXITED)
    assert not await is_running()
    node.pod.containers.clear()
    assert not await is_running()


async def test_health_checks_and_probes_are_counted(node):
    handlers = node.handlers()

    async def scrape(path):
        return Scrape((await handlers.handle("GET", path, {})).body.decode())

    assert (await scrape("/metrics/slis")).values("kubernetes_healthcheck") == []
    for path in ("/healthz", "/healthz/ping"):
        await handlers.handle("GET", path, {})
    slis = await scrape("/metrics/slis")
    assert (slis.values("kubernetes_healthcheck"), slis.values("kubernetes_healthchecks_total")) == ([1], [2])
    labels = {"container": "c", "pod_uid": "u", "probe_type": "Liveness", "result": "failed"}
    assert (await scrape("/metrics/probes")).values("prober_probe_total", **labels) == [3]


@pytest.mark.parametrize(
    ("is_real", "cpu", "memory"), [(True, (333, 77), (400, 111, 700)), (False, (9, 4 * 10**9), (30, 20, 30))]
)
async def test_a_real_node_reports_its_machine_and_a_hollow_one_its_pods(node, is_real, cpu, memory):
    node.facts = replace(node.facts, real=is_real)
    summary = json.loads((await node.request("GET /stats/summary")).body)
    assert tuple(map(summary["node"]["cpu"].get, ("usageNanoCores", "usageCoreNanoSeconds"))) == cpu
    assert tuple(map(summary["node"]["memory"].get, ("workingSetBytes", "rssBytes", "usageBytes"))) == memory
    (pod,) = summary["pods"]
    assert pod["volume"][0]["name"] == "v" and [each["name"] for each in pod["containers"]] == ["c"]
    await node.request("GET /metrics/cadvisor")
    assert module.disk_io.read_machine_io.called is is_real


@pytest.mark.parametrize(
    ("path", "spec", "has_sandbox", "containers", "sandboxes"),
    [
        ("metrics/resource", {}, True, [], []),
        ("metrics/cadvisor", {}, True, ["c1"], ["s"]),
        ("metrics/cadvisor", {"hostNetwork": True}, True, ["c1"], []),
        ("metrics/cadvisor", {}, False, ["c1"], []),
    ],
)
async def test_cgroups_are_read_only_as_far_as_a_route_needs(node, path, spec, has_sandbox, containers, sandboxes):
    node.pod.pod["spec"] |= spec
    if not has_sandbox:
        node.pod.sandboxes.clear()
    cgroups = Mock(cpu_ns=lambda _group: 5 * 10**9)
    cgroups.counters.return_value, cgroups.interfaces.return_value = CgroupCounters(), ()
    scrape = Scrape((await node.request(f"GET /{path}", cgroups=cgroups)).body.decode())
    assert [call.args[0].rpartition("/")[2] for call in cgroups.counters.call_args_list] == containers
    assert [call.args[0].rpartition("/")[2] for call in cgroups.interfaces.call_args_list] == sandboxes
    assert scrape.values("pod_cpu_usage_seconds_total") == ([] if containers else [5])
