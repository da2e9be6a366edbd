"""Goal: a pod or namespace that asks for too much costs only itself. Method: a hollow node with small limits, and a
second namespace."""

import asyncio
import copy
import threading
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.node.pressure import Usage
from knarr.agent.pods import limits
from knarr.agent.pods.container_start import log_path
from knarr.agent.pods.env import ConfigError, Sources, environment, service_link_fields, service_variables
from knarr.agent.pods.probing.connection import RESPONSE_BYTES_MAX
from knarr.agent.pods.probing.http_probe import http_get
from knarr.agent.pods.probing.probes import Target, run_probe
from knarr.agent.pods.resources import pod_total
from knarr.agent.pools import Pools
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime._cri import cri_pb2
from knarr.agent.runtime.cri import CriRuntime
from knarr.agent.volumes import Context, PodVolumes, Token
from knarr.client.events import Event, Recorder
from knarr.kits.shares import FairBudget, FairSlots

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until


@pytest.fixture
async def node(tmp_path, monkeypatch):
    pools = Pools()
    pools.watches, pools.containers = FairBudget(8, 2), FairBudget(20, 5)
    pools.post_start_hooks = FairSlots(4, 1)
    monkeypatch.setattr("knarr.agent.pods.manager.POLL_SECONDS", 0.02)
    pools.object_bytes = FairBudget(60_000, 15_000)
    monkeypatch.setattr("knarr.agent.parts.pods.Pools", lambda *_: pools)
    monkeypatch.setattr("knarr.agent.runtime.instrumented.CALLS_SHARE", 1)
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


async def test_a_running_pod_beyond_a_new_limit_keeps_and_restarts_its_containers(node, monkeypatch) -> None:
    node.run("p", {}, {})
    await node.until_ready("p")
    runtime = node.agent.runtime
    before = await runtime.containers()
    await node.stop_agent()
    monkeypatch.setattr(limits, "CONTAINERS_MAX", 1)
    monkeypatch.setattr("knarr.agent.parts.runtime._connect_runtime", AsyncMock(return_value=runtime))
    await node.start_agent()
    await until_warned(node, "p", "the pod has 2 containers")
    assert await runtime.containers() == before and node.ready("p")
    await runtime.stop_container(before[0].id, 0)
    await node.api.until(lambda: node.container("p", 0)["restartCount"] + node.container("p", 1)["restartCount"] == 1)


async def test_an_update_of_a_referenced_object_does_not_end_its_watch(node, own_caplog) -> None:
    node.api.put("configmaps", {"metadata": {"name": "a"}})
    node.run("p", {"env": [{"name": "K", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "k"}}}]})
    await until_warned(node, "p", "key k")
    node.api.put("configmaps", {"metadata": {"name": "a"}, "data": {"k": "v"}})
    await node.until_ready("p")
    assert not [record for record in own_caplog.records if record.exc_info]


async def test_ephemeral_containers_count_towards_the_limits(node) -> None:
    node.run("p", {})
    await node.until_ready("p")
    pod = copy.deepcopy(node.api.get("pods", "p"))
    pod["spec"]["ephemeralContainers"] = [{"name": f"e{n}", "image": "i:1"} for n in range(5)]
    node.api.put("pods", pod)
    await until_warned(node, "p", "share of this node's containers")
    [container] = await node.agent.runtime.containers()
    await node.agent.runtime.stop_container(container.id, 0)
    await node.api.until(lambda: node.container("p")["restartCount"] == 1)
    assert {each.name for each in await node.agent.runtime.containers()} == {"c0"}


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
    monkeypatch.setattr("knarr.agent.pods.pleg.EXIT_POLL_DELAYS", (3600,))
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
    monkeypatch.setattr("knarr.agent.node.disk_accounting.disk_usage", lambda _: release.wait())
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 0.01)
    async with TestNode(tmp_path, "hollow", eviction_hard={"memory.available": "100%"}) as node:
        node.run("p", {"resources": {"limits": {"ephemeral-storage": "1Gi"}}})
        await node.until_ready("p")
        node.agent.keeper._memory_and_pid_usage = lambda worker, _: Usage(worker.pod, {"c": 1 << 50})
        try:
            async with asyncio.timeout(60):
                await node.agent.keeper.check()
        finally:
            release.set()
        await until_warned(node, "p", "low on resource: memory")


async def test_the_files_of_a_namespace_have_a_share(tmp_path) -> None:
    pools, sources = Pools(), Sources({"m": {"data": {"k": "x" * 60_000}}})
    pools.file_bytes = FairBudget(400_000, 100_000)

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
            raise RuntimeCallError("message larger than max", code="ResourceExhausted")
        return cri_pb2.ListPodSandboxResponse(items=[{"id": uid}])

    runtime = CriRuntime(str(tmp_path / "socket"), lambda: ["a", "b"])
    runtime._call = call
    assert [sandbox.id for sandbox in await runtime.sandboxes()] == ["a", "b"]
    await runtime.close()


async def test_probes_and_hooks_of_a_pod_without_an_address_do_not_reach_the_node(node, monkeypatch) -> None:
    monkeypatch.setattr("knarr.agent.pods.probing.hooks.http_get", request := AsyncMock())
    node.run("p", {"lifecycle": {"preStop": {"httpGet": {"port": 1}}}})
    await node.until_ready("p")
    [worker] = node.agent.workers.values()
    worker.on_relist({}, worker.containers)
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


async def test_hooks_that_hang_delay_only_their_namespace(node, monkeypatch) -> None:
    running = []

    async def hang(_runtime, hook, *_):
        running.extend(hook["exec"]["command"])
        await asyncio.Event().wait()

    monkeypatch.setattr("knarr.agent.pods.actions.run_hook", hang)
    for name, namespace in ("pa", "qa", "rb"):
        container = {"name": "c", "image": "i:1", "lifecycle": {"postStart": {"exec": {"command": [namespace]}}}}
        node.api.put(
            "pods", {"metadata": {"name": name}, "spec": {"nodeName": NODE, "containers": [container]}}, namespace
        )
    await until(lambda: "b" in running and sum(w.is_running() for w in node.agent.workers.values()) == 3)
    assert sorted(running) == ["a", "b"]


async def test_pods_beyond_the_share_of_memory_wait_without_a_copy(node) -> None:
    node.agent.shared.pools.pod_bytes = FairBudget(1 << 30, 2 * limits.WORKER_BYTES)
    for name in ("first", "second", "third"):
        node.run(name, {})
    await until_warned(node, "third", "memory for pod objects")
    assert len(node.agent.workers) == 1
    await run_in_another_namespace(node)
    node.api.delete("pods", "second")
    await node.until_gone("second")
    node.api.delete("pods", "first")
    await node.until_ready("third")


async def test_any_number_of_rejected_pods_leaves_few_copies(node) -> None:
    pools = node.agent.shared.pools
    pools.pod_bytes, pools.finished_pod_bytes = (FairBudget(1 << 30, 3 * limits.WORKER_BYTES) for _ in range(2))
    for number in range(8):
        node.run(f"p{number}", {}, os={"name": "windows"})
    for number in range(8):
        await node.until_ended(f"p{number}")
    await until(lambda: len(node.agent.workers) == 2)


@pytest.mark.parametrize("grace", [0, 1])
async def test_a_finished_pod_without_a_copy_keeps_its_logs_until_it_is_deleted(node, grace) -> None:
    node.agent.shared.pools.finished_pod_bytes = FairBudget(0, 0)
    node.run("p", {}, restartPolicy="Never")
    await node.until_ready("p")
    [container] = await node.agent.runtime.containers()
    file = log_path(node.agent.facts(), node.api.get("pods", "p"), container)
    file.parent.mkdir(parents=True)
    file.write_text("2026-01-01T00:00:00.000000000Z stdout F result\n")
    await node.agent.runtime.stop_container(container.id, 0)
    await until(lambda: not node.agent.workers)
    await node.agent.pleg.relist()
    assert await node.logs("p") == "result\n"
    node.api.delete("pods", "p", grace=grace)
    await node.until_gone("p")
    await node.until_sandboxes()


async def test_a_volume_beyond_a_new_limit_keeps_its_files_and_does_not_block_the_token(tmp_path) -> None:
    data, token = {"k": "old"}, AsyncMock(return_value=Token("first", 0.0))
    sources = Sources({"m": {"data": data}, "ca": {"data": {"ca.crt": "x"}}})
    account = {"sources": [{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "ca"}}]}
    spec = [{"name": "v", "configMap": {"name": "m"}}, {"name": "kube-api-access-x", "projected": account}]
    pod = {"metadata": {"namespace": "a"}, "spec": {"containers": [], "volumes": spec}}
    context = Context(pod, tmp_path, lambda: sources, token, mounts=False)
    assert await PodVolumes(context).setup() == {}
    data |= dict.fromkeys(map(str, range(20_001)), "")
    token.return_value, restarted = Token("second", 0.0), PodVolumes(context)
    assert (await restarted.setup()).keys() == {"v"} and restarted.is_ready("v")
    assert (context.directory("projected", "kube-api-access-x") / "token").read_text() == "second"


async def test_the_root_ca_is_read_when_the_namespace_has_no_watches_left(node) -> None:
    node.run("first", using("x", "y"))
    await node.until_ready("first")
    node.run("second", using("kube-root-ca.crt"))
    await node.until_ready("second")


async def test_a_probe_with_a_huge_command_is_not_run() -> None:
    with pytest.raises(ValueError, match="larger than 256 KiB"):
        await run_probe(AsyncMock(), {"exec": {"command": ["x" * 300_000]}}, Target("id", "", {}))


def test_a_long_list_of_ports_is_kept_compressed_and_gives_the_same_variables() -> None:
    metadata = dict.fromkeys(("namespace", "name", "uid", "resourceVersion"), "x")
    service = {"metadata": metadata, "spec": {"clusterIP": "10.0.0.1", "ports": [{"port": n} for n in range(1, 99)]}}
    kept = service_link_fields(service)
    assert isinstance(kept["spec"]["ports"], bytes) and service_variables([kept]) == service_variables([service])
