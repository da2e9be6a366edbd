"""Goal: a pod or namespace that asks for too much costs only itself. Method: a hollow node with small limits, and a
second namespace."""

from __future__ import annotations

import asyncio
import copy
import threading
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.pods import limits
from knarr.agent.pods.env import ConfigError, Sources, environment
from knarr.agent.pods.probe_requests import RESPONSE_BYTES_MAX, http_get
from knarr.agent.pods.probes import Target, run_probe
from knarr.agent.pods.resources import pod_total
from knarr.agent.pools import Pools
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime._cri import cri_pb2
from knarr.agent.runtime.cri import CriRuntime
from knarr.agent.volumes import Context, PodVolumes
from knarr.client.events import Event, Recorder
from knarr.kits.shares import FairAmounts

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until


@pytest.fixture
async def node(tmp_path, monkeypatch):
    pools = Pools()
    pools.watches, pools.containers = FairAmounts(8, 2), FairAmounts(20, 5)
    pools.object_bytes = FairAmounts(60_000, 15_000)
    monkeypatch.setattr("knarr.agent.agent.Pools", lambda *_: pools)
    monkeypatch.setattr("knarr.agent.runtime.measured.CALLS_SHARE", 1)
    monkeypatch.setattr("knarr.agent.pods.worker.SHARE_RETRY_SECONDS", 0.05)
    monkeypatch.setattr("knarr.agent.pods.step.CRASH_BACKOFF_FIRST", 0.05)
    async with TestNode(tmp_path, "hollow") as made:
        yield made


def using(*names):
    return {"envFrom": [{"configMapRef": {"name": name, "optional": True}} for name in names]}


async def until_warned(node, pod, text):
    await node.api.until(lambda: any(kind == "Warning" and text in said for kind, _, said in node.api.events(pod)))


async def run_in_another_namespace(node):
    node.api.put("configmaps", {"metadata": {"name": "a"}, "data": {"k": "x" * 10_000}}, "other")
    spec = {"nodeName": NODE, "containers": [{"name": "c", "image": "i:1", **using("a")}]}
    node.api.put("pods", {"metadata": {"name": "good"}, "spec": spec, "status": {"phase": "Pending"}}, "other")
    await node.api.until(lambda: node.api.get("pods", "good", "other")["status"]["phase"] == "Running")


async def test_a_pod_beyond_a_limit_waits_with_an_event_and_can_be_deleted(node) -> None:
    node.run("big", using(*(f"c{n}" for n in range(limits.REFERENCES_MAX + 1))))
    await until_warned(node, "big", "the pod has 1001 ConfigMaps and Secrets; the limit is 1000")
    await node.api.until(lambda: node.status("big").get("reason") == limits.REASON)
    node.run("small", using("a", "b"))
    await node.until_ready("small")
    await node.until_sandboxes("small")
    node.api.delete("pods", "big")
    await node.until_gone("big")


async def test_a_running_pod_beyond_a_new_limit_keeps_its_containers(node, monkeypatch) -> None:
    node.run("p", {}, {})
    await node.until_ready("p")
    runtime = node.agent.runtime
    before = await runtime.containers()
    await node.stop_agent()
    monkeypatch.setattr(limits, "CONTAINERS_MAX", 1)
    monkeypatch.setattr("knarr.agent.agent.Agent._start_runtime", AsyncMock(return_value=runtime))
    await node.start_agent()
    await until_warned(node, "p", "the pod has 2 containers")
    assert await runtime.containers() == before and node.ready("p")


async def test_ephemeral_containers_count_towards_the_limits(node) -> None:
    node.run("p", {})
    await node.until_ready("p")
    pod = copy.deepcopy(node.api.get("pods", "p"))
    pod["spec"]["ephemeralContainers"] = [{"name": f"e{n}", "image": "i:1"} for n in range(5)]
    node.api.put("pods", pod)
    await until_warned(node, "p", "share of this node's containers")
    assert len(await node.agent.runtime.containers()) == 1


@pytest.mark.parametrize(
    ("pool", "first"), [("watches", [using("x", "y")]), ("memory", [using("a")]), ("containers", [{}] * 5)]
)
async def test_a_pod_beyond_its_namespaces_share_starts_when_another_has_ended(node, pool, first) -> None:
    for name in "ab":
        node.api.put("configmaps", {"metadata": {"name": name}, "data": {"k": "x" * 10_000}})
    node.run("first", *first)
    await node.until_ready("first")
    node.run("second", using("b"))
    await until_warned(node, "second", f"share of this node's {pool}")
    await run_in_another_namespace(node)
    assert not node.ready("second"), "an optional object without room must not look absent"
    node.agent.workers[node.api.get("pods", "first")["metadata"]["uid"]].evict("memory.available", "test")
    await node.until_ready("second")
    assert "reason" not in node.status("second")


async def test_the_objects_of_one_pod_have_a_limit_of_memory(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.referenced_objects.POD_BYTES_MAX", 5000)
    node.api.put("configmaps", {"metadata": {"name": "a"}, "data": {"k": "x" * 5000}})
    node.run("p", using("a"))
    await until_warned(node, "p", "the pod's ConfigMaps and Secrets are larger than")
    node.api.put("configmaps", {"metadata": {"name": "a"}, "data": {"k": "x"}})
    await node.until_ready("p")


async def test_a_name_that_no_object_can_have_takes_no_watch(node) -> None:
    node.run("p", using("a,metadata.name=a", "b" * 254, "c=d"))
    await node.until_ready("p")


async def test_runtime_calls_that_hang_delay_only_their_namespace(node) -> None:
    runtime, hanging = node.agent.runtime._runtime, []
    run_sandbox = runtime.run_sandbox

    async def hang(spec):
        if spec.namespace == "default":
            hanging.append(spec.name)
            await asyncio.Event().wait()
        return await run_sandbox(spec)

    runtime.run_sandbox = hang
    for number in range(5):
        node.run(f"p{number}", {})
    await run_in_another_namespace(node)
    assert hanging == ["p0"]


async def test_events_of_a_container_that_goes_on_do_not_delay_the_end_of_another(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.pleg.SETTLE_SECONDS", (3600,))
    monkeypatch.setattr("knarr.agent.pods.pleg.Pleg.relist", AsyncMock())
    for name in "pq":
        node.run(name, {}, restartPolicy="Never")
        await node.until_ready(name)
    survivor, ending = await node.agent.runtime.containers()
    node.agent.runtime._events.put_nowait(survivor.id)
    await node.agent.runtime.stop_container(ending.id, 0)
    await node.until_ended("q")


async def test_a_slow_scan_of_a_pods_files_does_not_delay_eviction_for_memory(tmp_path, monkeypatch) -> None:
    release = threading.Event()
    monkeypatch.setattr("knarr.agent.node.housekeeping.disk_usage", lambda _: release.wait())
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 0.01)
    async with TestNode(tmp_path, "hollow", eviction_hard={"memory.available": "100%"}) as node:
        node.run("p", {"resources": {"limits": {"ephemeral-storage": "1Gi"}}})
        await node.until_ready("p")
        try:
            async with asyncio.timeout(60):
                await node.agent.keeper.look()
        finally:
            release.set()
        await until_warned(node, "p", "low on resource: memory")


async def test_the_files_of_a_namespace_have_a_share(tmp_path) -> None:
    pools, sources = Pools(), Sources({"m": {"data": {"k": "x" * 60_000}}})
    pools.file_bytes = FairAmounts(400_000, 100_000)

    def volumes(namespace, name):
        spec = {"containers": [], "volumes": [{"name": "v", "configMap": {"name": "m"}}]}
        pod = {"metadata": {"namespace": namespace}, "spec": spec}
        return PodVolumes(Context(pod, tmp_path / name, lambda: sources, AsyncMock(), mounts=False), pools)

    first, second = volumes("a", "first"), volumes("a", "second")
    assert await first.setup() == await volumes("b", "other").setup() == {}
    assert "share of this node's files" in (await second.setup())["v"]
    first.release()
    assert await second.setup() == {}


def test_a_node_adds_up_only_the_resources_that_it_manages() -> None:
    container = {"resources": {"limits": {"cpu": "1", "hugepages-2Mi": "2Mi", "example.com/a": "1"}}}
    total = pod_total({"containers": [container] * 2}, "limits")
    assert total == {"cpu": 2000, "memory": 0, "ephemeral-storage": 0, "hugepages-2Mi": 4 << 20}


def test_short_variables_are_limited_by_their_number() -> None:
    sources = Sources({"m": {"data": dict.fromkeys(map(str, range(1000)), "")}})
    with pytest.raises(ConfigError, match="more than 100000 variables from envFrom"):
        environment({"metadata": {"namespace": "d"}, "spec": {}}, using(*"m" * 101), sources)


async def test_a_full_queue_drops_the_events_of_the_namespace_with_the_most() -> None:
    client = Mock(execute=AsyncMock(side_effect=lambda steps: [None] * len(steps)))
    recorder = Recorder(client, "test")
    for number, namespace in enumerate(["loud"] * 1000 + ["quiet"]):
        recorder.record(Event({"namespace": namespace, "name": str(number)}, "Reason", "message"))
    sending = asyncio.create_task(recorder.run())
    await until(lambda: client.execute.await_count)
    sending.cancel()
    [steps] = client.execute.await_args.args
    assert (len(steps), recorder.dropped) == (1000, 1) and "/quiet/" in steps[0][2]


async def test_a_list_that_is_too_large_for_the_runtime_is_read_pod_by_pod(tmp_path) -> None:
    async def call(_method, request):
        if not (uid := request.filter.label_selector.get("io.kubernetes.pod.uid")):
            raise RuntimeCallError("rpc error: code = ResourceExhausted desc = message larger than max")
        return cri_pb2.ListPodSandboxResponse(items=[{"id": uid}])

    runtime = CriRuntime(str(tmp_path / "socket"), lambda: ["a", "b"])
    runtime._call = call
    assert [sandbox.id for sandbox in await runtime.sandboxes()] == ["a", "b"]
    await runtime.close()


async def test_probes_and_hooks_of_a_pod_without_an_address_do_not_reach_the_node(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.hooks.http_get", request := AsyncMock())
    node.run("p", {"lifecycle": {"preStop": {"httpGet": {"port": 1}}}})
    await node.until_ready("p")
    [worker] = node.agent.workers.values()
    worker.saw({}, worker.containers)
    await until_warned(node, "p", "PreStopHook failed")
    request.assert_not_awaited()
    with pytest.raises(ValueError, match="no IP address"):
        await run_probe(node.agent.runtime, {"tcpSocket": {"port": 1}}, Target("id", "", {}))


@pytest.mark.parametrize("is_body", [True, False])
async def test_a_probe_reads_only_the_beginning_of_a_response(is_body) -> None:
    filler = b"HTTP/1.1 102 Processing\r\n\r\n" * (RESPONSE_BYTES_MAX // 20)
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (len(filler) * is_body)

    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(head + filler if is_body else filler + head)
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        outcome = await http_get({}, "127.0.0.1", server.sockets[0].getsockname()[1], 60.0, "agent")
    assert outcome.ok == is_body, outcome
