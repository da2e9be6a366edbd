"""Goal: without root, hollow pods become Ready and are removed. Method: the whole agent with a small API server."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from grpc import StatusCode
from grpc.aio import AioRpcError, Metadata
from knarr.agent.node.image_status import reports_image
from knarr.agent.runtime import Image, RuntimeCallError, SandboxSpec
from knarr.agent.runtime.grpc import to_runtime_error

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until


async def until_quiet(node: TestNode) -> None:
    """Wait until the node writes nothing but its Lease for half a second."""

    async def quiet() -> bool:
        revision = node.api.revision
        await asyncio.sleep(0.5)
        return node.api.revision - revision <= 1

    await until(quiet)


async def test_hollow_pods_become_ready_and_go(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("knarr.agent.node.log_files.ROTATE_SECONDS", 0.1)
    async with TestNode(tmp_path, "hollow") as node:
        for n in range(20):
            node.run(f"p{n}", {"readinessProbe": {"tcpSocket": {"port": 80}}}, initContainers=[])
        await asyncio.gather(*(node.until_ready(f"p{n}") for n in range(20)))
        assert len({node.status(f"p{n}")["podIP"] for n in range(20)}) == 20
        await until_quiet(node)
        for n in range(20):
            node.api.delete("pods", f"p{n}")
        await asyncio.gather(*(node.until_gone(f"p{n}") for n in range(20)))
        assert node.agent is not None
        await node.until_sandboxes()
    assert "could not rotate a log" not in caplog.text, "there are none"


async def test_hollow_pods_end_as_their_annotations_say(tmp_path: Path) -> None:
    """Init containers must end too. Otherwise, no pod with one would ever start."""
    async with TestNode(tmp_path, "hollow") as node:
        for name, code in (("good", "0"), ("bad", "3")):
            annotations = {"knarr.dev/exit-code": code, "knarr.dev/exit-after": "0.1"}
            containers = [{"name": "c", "image": "knarr.dev/busybox:1"}]
            spec = {
                "containers": containers,
                "initContainers": [{**containers[0], "name": "i"}],
                "restartPolicy": "Never",
            }
            metadata = {"name": name, "generation": 1, "annotations": annotations}
            node.api.put(
                "pods", {"metadata": metadata, "spec": {**spec, "nodeName": NODE}, "status": {"phase": "Pending"}}
            )
        await node.until_ended("good")
        await node.until_ended("bad")
        assert (node.status("good")["phase"], node.status("bad")["phase"]) == ("Succeeded", "Failed")
        assert node.status("bad")["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 3


async def test_what_a_pod_held_is_free_when_it_is_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deleted without a grace period: the scheduler reuses its resources at once, but its container takes a while to
    stop."""
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        port = {"ports": [{"containerPort": 80, "hostPort": 80}]}
        node.run("old", port)
        await node.until_ready("old")
        stop, may = node.agent.runtime.stop_container, asyncio.Event()

        async def slowly(container_id: str, grace_seconds: int) -> None:
            await may.wait()
            await stop(container_id, grace_seconds)

        monkeypatch.setattr(node.agent.runtime, "stop_container", slowly)
        node.api.delete("pods", "old", grace=0)
        await node.until_gone("old")
        assert len(node.agent.workers) == 1
        node.run("new", port)
        await node.until_ready("new")
        may.set()


async def test_what_others_write_to_the_node_counts_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A label that a pod requires, set just before the pod is created; and a condition that only the agent reports."""
    monkeypatch.setattr("knarr.agent.node.status.STATUS_PERIOD_SECONDS", 0.1)
    async with TestNode(tmp_path, "hollow") as node:
        there = node.api.get("nodes", NODE)
        assert there is not None
        labels = {**there["metadata"]["labels"], "disk": "fast"}
        node.api.put("nodes", {**there, "metadata": {**there["metadata"], "labels": labels}})
        node.run("p", {}, nodeSelector={"disk": "fast"})
        await node.until_ready("p")
        node.run("q", {}, nodeSelector={"disk": "slow"})
        await node.until_ended("q")
        assert node.status("q")["reason"] == "NodeAffinity"

        there = node.api.get("nodes", NODE)
        assert there is not None
        lost = [{**c, "status": "Unknown", "reason": "NodeStatusUnknown"} for c in there["status"]["conditions"]]
        foreign = {"type": "FromElsewhere", "status": "False"}
        node.api.put("nodes", {**there, "status": {**there["status"], "conditions": [*lost, foreign]}})

        def told() -> bool:
            found = (node.api.get("nodes", NODE) or {})["status"]["conditions"]
            return {"Ready": "True", "FromElsewhere": "False"}.items() <= {
                c["type"]: c["status"] for c in found
            }.items()

        await node.api.until(told)
        await until_quiet(node)  # it does not write again and again beside another's condition


async def test_a_container_that_cannot_start_in_a_dying_sandbox_is_not_to_blame(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The processes of a sandbox end one after the other. The runtime's own state of the sandbox changes last."""
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {})
        await node.until_ready("p")
        assert node.agent is not None
        runtime = node.agent.runtime
        (sandbox,), (container,) = await runtime.sandboxes(), await runtime.containers()
        tried = asyncio.Event()

        async def start_container(_: str) -> None:
            tried.set()
            raise RuntimeCallError("namespace path: lstat /proc/1/ns/ipc: no such file or directory")

        with monkeypatch.context() as patch:
            patch.setattr(runtime, "start_container", start_container)
            await runtime.stop_container(container.id, 0)
            await tried.wait()
            await asyncio.sleep(0.1)
        await runtime.stop_sandbox(sandbox.id)
        await node.api.until(lambda: node.container("p").get("restartCount") == 1 and node.ready("p"))
        assert "BackOff" not in [reason for _, reason, _ in node.api.events("p")]


@pytest.mark.parametrize("place", ["ContainerStarter.prepare_pod", "container_spec"])
async def test_what_the_disk_refuses_is_tried_again_after_a_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        tries = 0

        def refuse(*_: object, **__: object) -> Path:
            nonlocal tries
            tries += 1
            if tries < 3:
                raise OSError("No space left on device")
            return tmp_path / "there"

        monkeypatch.setattr(f"knarr.agent.pods.container_start.{place}", refuse)
        node.run("p", {})
        await node.api.until(lambda: tries > 0)
        await asyncio.sleep(0.3)
        assert tries == 1


@pytest.mark.parametrize(
    ("call", "reason"), [("create_container", "CreateContainerError"), ("start_container", "RunContainerError")]
)
async def test_a_container_that_does_not_start_waits_with_the_runtimes_own_words(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str, reason: str
) -> None:
    async def refuse(*_: object) -> None:
        raise to_runtime_error(AioRpcError(StatusCode.UNKNOWN, Metadata(), Metadata(), "no such program"))

    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        monkeypatch.setattr(node.agent.runtime, call, refuse)
        node.run("p", {})
        await node.api.until(lambda: "waiting" in node.container("p").get("state", {}))
        await node.api.until(lambda: node.container("p")["state"]["waiting"].get("reason") == reason)
        assert node.container("p")["state"]["waiting"]["message"] == "no such program"


async def test_a_pod_that_ends_is_asked_whether_it_is_ready_but_not_whether_it_lives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def closed(*_: object) -> bool:
        return False

    async with TestNode(tmp_path, "hollow") as node:

        def told(words: str) -> bool:
            return any(words in o["message"] for (kind, _, _), o in node.api.objects.items() if kind == "events")

        probe = {"tcpSocket": {"port": 80}, "periodSeconds": 0.05, "failureThreshold": 9}
        hook = {"preStop": {"sleep": {"seconds": 2}}}
        node.run("p", {"livenessProbe": probe, "readinessProbe": probe, "lifecycle": hook})
        await node.until_ready("p")
        node.api.delete("pods", "p")
        await node.api.until(lambda: told("Stopping container"))
        assert node.agent is not None
        monkeypatch.setattr(node.agent.runtime, "probe_tcp", closed)
        await node.api.until(lambda: told("Readiness probe failed"))
        await node.until_gone("p")
        assert not told("Liveness probe failed")


async def test_a_pod_runs_in_what_its_class_names_or_not_at_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        runtime, asked = node.agent.runtime, []
        run_sandbox = runtime.run_sandbox

        async def run(spec: SandboxSpec) -> str:
            asked.append((spec.name, spec.runtime_handler))
            if spec.runtime_handler == "unknown":
                raise RuntimeCallError('no runtime for "unknown" is configured')
            return await run_sandbox(spec)

        monkeypatch.setattr(runtime, "run_sandbox", run)
        for name, handler in (("safe", "gvisor"), ("odd", "unknown")):
            node.api.put("runtimeclasses", {"metadata": {"name": name}, "handler": handler}, namespace="")
        node.run("plain", {})
        node.run("p", {}, runtimeClassName="safe")
        node.run("q", {}, runtimeClassName="odd")
        node.run("r", {}, runtimeClassName="missing")
        await asyncio.gather(node.until_ready("plain"), node.until_ready("p"))
        words = {
            "q": 'Failed to create pod sandbox: no runtime for "unknown" is configured',
            "r": 'Failed to create pod sandbox: runtimeclass.node.k8s.io "missing" not found',
        }
        for name, text in words.items():
            told = ("Warning", "FailedCreatePodSandBox", text)
            await node.api.until(lambda name=name, told=told: told in node.api.events(name))
        assert {("plain", ""), ("p", "gvisor"), ("q", "unknown")} == set(asked)
        assert not any(node.ready(name) for name in "qr")


async def test_the_node_reports_every_loaded_image_but_lists_only_fifty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    images = [Image(id=f"sha256:{n}", tags=(f"web:{n}",), digests=(), size=1) for n in range(60)]
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        monkeypatch.setattr(node.agent.runtime, "images", AsyncMock(return_value=images))
        await node.agent.node.report_loaded_images({image.tags[0]: f"web@{image.id}" for image in images})
        assert len(node.agent.node.node["status"]["images"]) == 50
        assert all(reports_image(node.agent.node.node, image.tags[0], f"web@{image.id}") for image in images)


async def test_extended_resources_in_the_capacity_become_allocatable(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        for extended in ({"example.com/dongle": "4"}, {"example.com/dongle": "2"}, {}):
            there = node.api.get("nodes", NODE) or {}
            own = {name: value for name, value in there["status"]["capacity"].items() if "/" not in name}
            node.api.put("nodes", {**there, "status": {**there["status"], "capacity": own | extended}})
            await node.agent.node.read()
            node.agent.node.request_update()

            def offered() -> dict[str, str]:
                found = (node.api.get("nodes", NODE) or {})["status"]["allocatable"]
                return {name: value for name, value in found.items() if "/" in name}

            await node.api.until(lambda extended=extended: offered() == extended)


async def test_a_late_response_does_not_replace_a_newer_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        status, patch = node.agent.node, node.agent.shared.client.patch

        async def overtaken(*arguments: Any, **options: Any) -> dict[str, Any]:
            response = await patch(*arguments, **options)
            there = node.api.get("nodes", NODE) or {}
            node.api.put("nodes", {**there, "metadata": {**there["metadata"], "labels": {"disk": "fast"}}})
            await until(lambda: status.node["metadata"]["labels"] == {"disk": "fast"})
            return response

        monkeypatch.setattr(node.agent.shared.client, "patch", overtaken)
        await status.report_problem()
        assert status.node["metadata"]["labels"] == {"disk": "fast"}


async def test_a_pod_with_resource_claims_needs_no_driver(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        container = {"resources": {"claims": [{"name": "gpu"}]}}
        node.run("p", container, resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])
        await node.until_ready("p")
        node.api.delete("pods", "p")
        await node.until_gone("p")
