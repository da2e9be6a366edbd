"""What nodes and pods use: from counters that agents tell, and from annotations where nothing runs."""

from types import SimpleNamespace
from typing import Any

import pytest
from knarr import Cluster, codec
from knarr.apiserver import running_pods, usage
from knarr.apiserver.http import User
from knarr.apiserver.routes import metrics
from knarr.apiserver.running_pods import RunningPod
from knarr.apiserver.usage import ResourceUsage, UsageCache, hollow_usage, parse_sample, usage_between

TEXT = """# HELP container_cpu_usage_seconds_total Cumulative cpu time
# TYPE container_cpu_usage_seconds_total counter
container_cpu_usage_seconds_total{{container="c",namespace="n",pod="p"}} {cpu} {ms}
container_memory_working_set_bytes{{container="c",namespace="n",pod="p"}} 1048576 1700000000000
container_start_time_seconds{{container="c",namespace="n",pod="p"}} 1.7e9
node_cpu_usage_seconds_total {node} {ms}
node_memory_working_set_bytes 2097152 1700000000000
pod_cpu_usage_seconds_total{{namespace="n",pod="p"}} {cpu} {ms}
"""


def sample(at: float, cpu: float, node: float, measured: float | None = None) -> usage.Sample:
    return parse_sample(TEXT.format(cpu=cpu, node=node, ms=int((measured or at) * 1000)), at)


def test_cpu_is_divided_by_the_time_between_the_nodes_own_readings() -> None:
    first = sample(5.0, 10, 100, measured=1000)
    assert usage_between(first, sample(6.0, 15, 120, measured=1010)).node == ResourceUsage(2_000_000_000, 2 << 20)
    assert usage_between(first, sample(6.0, 10, 100, measured=1000)).used == {}


def test_readings_from_before_and_after_the_clock_was_set_give_no_figures():
    assert usage_between(sample(5.0, 10, 100, measured=1), sample(6.0, 15, 120, measured=9e10)).used == {}


def test_cpu_is_the_difference_of_two_counters() -> None:
    figures = usage_between(sample(5.0, 10, 100), sample(10.0, 12.5, 110))
    assert figures.used["n", "p", "c"] == ResourceUsage(500_000_000, 1 << 20)
    assert figures.node == ResourceUsage(2_000_000_000, 2 << 20)


@pytest.mark.parametrize(
    "line",
    [
        *(f"node_cpu_usage_seconds_total {value} 5000" for value in ("NaN", "+Inf", "-1", "1e300", "much")),
        "node_cpu_usage_seconds_total 1 99999999999999999999",
        'container_cpu_usage_seconds_total{pod="p"} 1 5000',
    ],
)
def test_an_invalid_line_is_skipped(line):
    assert parse_sample(f"{line}\nnode_memory_working_set_bytes 7 5000\n", 1.0) == (1.0, {}, {("", "", ""): 7}, {})


def test_a_container_that_started_anew_has_no_figures_yet() -> None:
    figures = usage_between(sample(5.0, 10, 100), sample(10.0, 1, 110))
    assert ("n", "p", "c") not in figures.used
    assert figures.node is not None


def test_nodes_are_asked_only_as_often_as_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Twice at first; not again for 10 seconds; once after that, and compared with the last answer."""
    now, asked, down = 1000.0, [], {"gone"}

    def fetch(node: dict[str, Any], _seconds: float) -> str:
        if node["metadata"]["name"] in down:
            raise OSError("refused")
        asked.append(now)
        return TEXT.format(cpu=now / 2, node=now, ms=int(now * 1000))

    def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds

    monkeypatch.setattr(usage.time, "monotonic", lambda: now)
    monkeypatch.setattr(usage, "_in_background", lambda work: work())
    figures = UsageCache(fetch, sleep)
    nodes = [{"metadata": {"name": name}} for name in ("here", "gone")]
    found = figures.of(nodes)
    assert set(found) == {"here"}
    assert found["here"].used["n", "p", "c"].cpu == 500_000_000
    assert asked == [1000.0, 1001.0]
    now += 9
    assert figures.of(nodes)["here"].window() == (1000, 1001)
    now += 6
    assert figures.of(nodes)["here"].window() == (1001, 1016)
    assert len(asked) == 3
    now += 3600
    assert figures.of(nodes)["here"].window() == (4616, 4617), "an average over an hour says nothing of now"
    down.add("here")
    now += 11
    assert figures.of(nodes) == {}


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        ({}, ResourceUsage(1_000_000, 8 << 20)),
        ({"knarr.dev/cpu": "250m", "knarr.dev/memory": "1Gi"}, ResourceUsage(250_000_000, 1 << 30)),
        ({"knarr.dev/cpu": "much"}, ResourceUsage(1_000_000, 8 << 20)),
    ],
)
def test_pods_on_hollow_nodes_use_what_they_say(annotations: dict[str, str], expected: ResourceUsage) -> None:
    assert hollow_usage(annotations) == expected


def test_many_nodes_are_read_in_the_background_and_not_for_every_request(monkeypatch: pytest.MonkeyPatch) -> None:
    now, reads, threads = 1000.0, [], []

    def fetch(node: dict[str, Any], _seconds: float) -> str:
        reads.append(node["metadata"]["name"])
        return TEXT.format(cpu=len(reads), node=len(reads), ms=len(reads))

    def request() -> int:
        return len(figures.of(nodes))

    monkeypatch.setattr(usage, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(usage, "_READS_PER_SECOND", 2)
    monkeypatch.setattr(usage, "_WAIT_SECONDS", 0.0)
    monkeypatch.setattr(usage, "_in_background", threads.append)
    figures, nodes = UsageCache(fetch, lambda _: None), [{"metadata": {"name": f"n{n}"}} for n in range(40)]
    assert (request(), request(), len(reads)) == (0, 0, 0)
    threads.pop()()
    now += 19
    assert (request(), len(reads), threads) == (40, 80, [])
    now += 2
    assert (request(), request(), len(reads)) == (40, 40, 80), "the last figures are served meanwhile"
    threads.pop()()
    assert (request(), len(reads), threads) == (40, 120, [])


def test_a_node_that_did_not_respond_delays_no_further_request(monkeypatch):
    now, reads, threads = 1000.0, [], []

    def fetch(_node, _seconds):
        reads.append(now)
        if now < 1010:
            raise OSError("timed out")
        return TEXT.format(cpu=len(reads), node=len(reads), ms=len(reads))

    monkeypatch.setattr(usage, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(usage, "_in_background", threads.append)
    figures, nodes = UsageCache(fetch, lambda _: None), [{"metadata": {"name": "n"}}]
    assert (figures.of(nodes), figures.of(nodes), reads, threads) == ({}, {}, [1000.0], [])
    now += 10
    assert (figures.of(nodes), reads) == ({}, [1000.0])
    threads.pop()()
    assert list(figures.of(nodes)) == ["n"]


def test_a_slow_node_keeps_its_metrics_and_delays_only_one_request(monkeypatch):
    now, needed_seconds, threads = 1000.0, 0, []

    def fetch(_node, seconds):
        nonlocal now
        now += min(seconds, needed_seconds)
        if seconds < needed_seconds:
            raise TimeoutError
        return TEXT.format(cpu=now, node=now, ms=int(now * 1000))

    monkeypatch.setattr(usage, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(usage, "_in_background", threads.append)
    figures, nodes = UsageCache(fetch, lambda _: None), [{"metadata": {"name": "n"}}]
    figures.of(nodes)
    now, needed_seconds = now + 15, 20
    assert list(figures.of(nodes)) == ["n"]
    for _ in range(5):
        now = asked_at = now + 15
        assert list(figures.of(nodes)) == ["n"] and now == asked_at
        threads.pop()()


def test_timestamp_and_window_are_those_of_the_nodes_readings():
    """The autoscaler ignores what was measured before a pod was Ready, and a kubelet's readings are seconds old."""
    figures = usage_between(sample(31.0, 10, 100, measured=20), sample(50.0, 15, 120, measured=35))
    node = {"metadata": {"name": "n"}, "status": {"nodeInfo": {"containerRuntimeVersion": "containerd://2"}}}
    pods = [RunningPod("n", name, "n", b"{}", ["c"], {}) for name in "pq"]
    server = SimpleNamespace(
        usage=SimpleNamespace(of=lambda _: {"n": figures}),
        local=SimpleNamespace(request=lambda *_, **__: {"items": [node]}),
    )
    shown = [*metrics._node_metrics(server, [node]), *metrics._pod_metrics(server, pods)]
    assert [(each["metadata"]["name"], each["timestamp"], each["window"]) for each in shown] == [
        ("n", "1970-01-01T00:00:35Z", "15s"),
        ("p", "1970-01-01T00:00:35Z", "15s"),
    ]


def test_pod_metrics_decode_no_whole_pod(monkeypatch):
    monkeypatch.setattr(running_pods, "_NAMESPACE_PAGE", 2)
    with Cluster(controllers=()) as cluster:
        server, decoded = cluster._server, []
        cluster.client.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}})
        cluster.client.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})
        for name in "abcd":
            metadata = {"name": name, "labels": {"app": name}, "annotations": {usage.CPU_ANNOTATION: "7m"}}
            spec = {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}
            cluster.client.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        status = {"phase": "Running", "containerStatuses": [{"name": "c", "state": {"running": {}}}]}
        for name in "abd":
            cluster.client.patch(f"pod/{name}", {"status": status}, subresource="status")
        request = server.local.request
        monkeypatch.setattr(
            server.local, "request", lambda *args, **more: decoded.extend(args) or request(*args, **more)
        )

        def get(path, accept="application/json"):
            user, uri = User("root", groups=("system:masters",)), f"/apis/{metrics.GROUP}/v1/{path}"
            return codec.yaml_load_all(server.gateway.call(user, "GET", uri, b"", {"accept": accept})[2])[0]

        for accept in ("application/json", "application/yaml"):
            items = get("namespaces/default/pods", accept)["items"]
            assert [each["metadata"]["labels"]["app"] for each in items] == list("abd")
            assert get("pods?labelSelector=app%3Dc", accept)["items"] == []
        assert get("namespaces/default/pods/a")["containers"] == [
            {"name": "c", "usage": {"cpu": "7m", "memory": "8Mi"}}
        ]
        assert get("namespaces/default/pods/c")["code"] == 404
        assert get("nodes/n")["usage"]["cpu"] == "21m"
        assert "pods" not in decoded
