"""Goal: what a pod writes, responds or has in its spec stays data, and costs the agent a bounded amount. Method: real
files, a server on loopback, and the whole agent with hollow containers."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import grpc.aio
import pytest
from knarr.agent.host import cgroups
from knarr.agent.host.pid_shares import PidShares
from knarr.agent.pods import container_start
from knarr.agent.pods.env import ConfigError, Sources, environment, expand, expand_all
from knarr.agent.pods.observed import ObservedState
from knarr.agent.pods.podspec import TERMINATION_PATH, NodeFacts, dns, hosts_file, hosts_path, termination_file
from knarr.agent.pods.probing.http_probe import http_get
from knarr.agent.pods.probing.probe_requests import ProbeResult, grpc_health, tcp_connect
from knarr.agent.pods.security import check_non_root
from knarr.agent.pods.shared import WorkerContext
from knarr.agent.pods.status import Host, pod_status
from knarr.agent.runtime import Container, ContainerState, Image
from knarr.agent.runtime.docker import convert, runtime, streams

from tests.cluster.agent.fake_api import FakeApi
from tests.cluster.agent.node import TestNode

FORGED = "a\nnameserver 192.0.2.1 #"


def pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": {"containers": [{"name": "c"}], **spec}}


def facts(root: Path) -> NodeFacts:
    return NodeFacts("i", "n", (), 1 << 30, root / "pods", root / "logs")


def ended(name: str = "c", message: str = "") -> Container:
    annotations = {TERMINATION_PATH: "/dev/termination-log"}
    return Container(name, "s", name, 0, ContainerState.EXITED, 1, annotations=annotations, message=message)


@pytest.mark.parametrize("restart", [False, True])
async def test_a_termination_message_is_read_off_the_loop_before_the_end_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restart: bool
) -> None:
    """restart: the container ends while no agent runs."""
    loop_thread = threading.current_thread()
    monkeypatch.setattr(
        "knarr.agent.pods.actions.read_termination_message",
        lambda *_: "on the loop" if threading.current_thread() is loop_thread else "last words",
    )
    monkeypatch.setattr(
        "knarr.agent.parts.pods.WorkerContext", lambda **parts: WorkerContext(**parts | {"mounts": True})
    )
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {}, restartPolicy="Never")
        await node.until_ready("p")
        assert node.agent is not None
        hollow = node.agent.runtime
        (container,) = await hollow.containers()
        if restart:
            monkeypatch.setattr(hollow, "close", AsyncMock())
            monkeypatch.setattr("knarr.agent.parts.runtime._connect_runtime", AsyncMock(return_value=hollow))
            await node.stop_agent()
        await hollow.stop_container(container.id, 0)
        if restart:
            await node.start_agent()
        await node.until_ended("p")
        assert node.container("p")["state"]["terminated"]["message"] == "last words"


@pytest.mark.parametrize("kind", ["fifo", "link"])
def test_a_termination_file_that_is_no_regular_file_has_no_message(tmp_path: Path, kind: str) -> None:
    file = termination_file(facts(tmp_path), pod(), "c", 0)
    file.parent.mkdir(parents=True)
    (tmp_path / "secret").write_text("secret")
    os.mkfifo(file) if kind == "fifo" else file.symlink_to(tmp_path / "secret")
    assert container_start.read_termination_message(facts(tmp_path), pod(), ended()) == ""


def test_the_containers_of_a_pod_share_12_kib_of_termination_messages() -> None:
    names = [f"c{n}" for n in range(12)]
    observed = ObservedState(containers={name: (ended(name, "x" * 4096),) for name in names})
    status = pod_status(pod(containers=[{"name": name} for name in names]), observed, Host(("10.0.0.1",)), 1.0)
    assert [len(each["state"]["terminated"]["message"]) for each in status["containerStatuses"]] == [1024] * 12


async def test_the_hosts_file_and_termination_messages_count_as_ephemeral_storage(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {"resources": {"limits": {"ephemeral-storage": "100Ki"}}})
        await node.until_ready("p")
        assert node.agent is not None
        here, (worker,) = node.agent.facts(), node.agent.workers.values()
        for file in (termination_file(here, worker.pod, "c0", 0), hosts_path(here, worker.pod)):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(os.urandom(60 << 10))
        await node.agent.keeper.check()
        await node.api.until(lambda: node.status("p").get("reason") == "Evicted")


async def test_a_shutdown_during_the_start_keeps_the_directories_of_pods(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        (data := node.config.pods_dir / "uid").mkdir()
        node.agent.node.shutting_down = True
        await node.agent.pods.remove_orphans()
        assert data.exists()


@pytest.mark.parametrize(
    "container",
    [
        {"env": [{"name": "A", "value": "x"}] + [{"name": "A", "value": "$(A)$(A)"}] * 60},
        {"envFrom": [{"configMapRef": {"name": "m"}, "prefix": f"P{n}"} for n in range(20)]},
        {"env": [{"name": f"A{n}", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "k"}}} for n in range(20)]},
    ],
)
def test_an_environment_that_multiplies_is_rejected(container: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="larger than 8 MiB"):
        environment(pod(), container, Sources(config_maps={"m": {"data": {"k": "x" * (1 << 20)}}}))


def test_a_command_that_multiplies_is_rejected() -> None:
    with pytest.raises(ConfigError, match="larger than 8 MiB"):
        expand_all(["$(A)"] * 100, {"A": "x" * 100_000})


def test_unclosed_references_stay_text() -> None:
    assert expand("$(A)" + "$(" * 500_000 + "$$", {"A": "1"}) == "1" + "$(" * 500_000 + "$"


def test_text_adds_no_line_to_the_hosts_file_or_resolv_conf(tmp_path: Path) -> None:
    config = {"searches": [FORGED], "options": [{"name": FORGED, "value": FORGED}]}
    subject = pod(hostnameOverride=FORGED, hostAliases=[{"ip": FORGED, "hostnames": [FORGED]}], dnsConfig=config)
    assert "\nnameserver" not in hosts_file(subject, ["10.0.0.1"], "cluster.local", "")
    words = [word for part in dns(subject, facts(tmp_path)) for word in part]
    assert len(words) == 2 and all(word.split() == [word] and "#" not in word for word in words)


@pytest.mark.parametrize("user", ["4294967296", "\N{ARABIC-INDIC DIGIT ONE}", "9" * 5000])
def test_an_images_user_that_may_become_root_breaks_run_as_non_root(user: str) -> None:
    image: Image = convert.image({"Id": "i", "Size": 1, "Config": {"User": user}}, pinned=False)
    with pytest.raises(ConfigError, match="runAsNonRoot"):
        check_non_root(pod(), {"name": "c"}, True, None, image)


def test_a_link_with_control_characters_in_its_name_is_one_interface() -> None:
    (found,) = cgroups.interfaces("head\nhead\n a\x1cb: " + "1 " * 16 + "\n")
    assert found.name == "a\x1cb"


async def test_docker_keeps_only_the_beginning_of_a_probes_output() -> None:
    async def output(terminal: bool) -> AsyncIterator[tuple[int, bytes]]:
        for _ in range(100):
            yield 1, b"y" * 30_000

    engine = AsyncMock()
    engine.call.return_value = {"Id": "e", "Running": False, "ExitCode": 0}
    engine.hijack.return_value = Mock(output=output)
    docker = runtime.DockerRuntime(engine, Mock(), "pause", Path(), Mock(), convert.Machine())
    assert (await docker.exec_sync("c", ["yes"], 0)).stdout == b"y" * runtime.OUTPUT_BYTES_MAX


async def probe(action: dict[str, Any], host: str = "127.0.0.1") -> tuple[ProbeResult, list[bytes]]:
    """The outcome of an HTTP probe, and the lines that the server received."""
    received: list[bytes] = []

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := (await reader.readline()).strip():
            received.append(line)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\nbad")
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        return await http_get(action, host, server.sockets[0].getsockname()[1], 60.0, "agent"), received


@pytest.mark.parametrize(
    ("path", "sent"),
    [("/a b\r\nX-Forged: 1", b"/a%20b%0D%0AX-Forged:%201"), ("a%2Fb?c=d&e=\xe9", b"/a%2Fb?c=d&e=%C3%A9")],
)
async def test_a_probes_path_stays_in_the_request_line(path: str, sent: bytes) -> None:
    outcome, received = await probe({"path": path})
    assert outcome.ok and received[0] == b"GET %s HTTP/1.1" % sent


@pytest.mark.parametrize(
    ("action", "host"),
    [({"httpHeaders": [{"name": "A", "value": "a\r\nX-Forged: 1"}]}, "127.0.0.1"), ({}, "user@127.0.0.1")],
)
async def test_a_probe_with_syntax_in_a_header_or_host_fails_unsent(action: dict[str, Any], host: str) -> None:
    outcome, received = await probe(action, host)
    assert not outcome.ok and received == []


async def test_a_probe_sends_every_value_of_a_header() -> None:
    headers = [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}, {"name": "accept", "value": ""}]
    _, received = await probe({"httpHeaders": headers}, "localhost")
    assert [line for line in received if line.lower().startswith(b"a")] == [b"A: 1", b"A: 2"]


async def test_a_probes_host_name_is_resolved_outside_the_shared_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", None)
        assert (await tcp_connect("localhost", server.sockets[0].getsockname()[1], 60.0)).ok
        assert (await probe({}, "localhost"))[0].ok


async def test_a_grpc_probe_can_name_a_long_service() -> None:
    server = grpc.aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        outcome = await grpc_health("127.0.0.1", port, "s" * 300, 60.0)
    finally:
        await server.stop(None)
    assert "does not implement the grpc health protocol" in outcome.text


async def test_a_container_that_outlives_its_sandbox_stays_under_the_network_policies(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {})
        await node.until_ready("p")
        assert node.agent is not None
        (worker,) = node.agent.workers.values()
        (sandbox,) = worker.sandboxes.values()
        worker.on_relist({sandbox.id: replace(sandbox, ready=False, ips=())}, worker.containers)
        assert [each.ips for each in worker.connected_sandboxes()] == [sandbox.ips]


async def test_a_pods_cgroup_gets_the_nodes_limit_of_processes(tmp_path: Path, monkeypatch) -> None:
    shares = PidShares(groups := Mock(), int, 50, dict)
    monkeypatch.setattr(
        "knarr.agent.parts.pods.WorkerContext", lambda **parts: WorkerContext(**parts | {"pid_shares": shares})
    )
    async with TestNode(tmp_path, "hollow") as node:
        node.run("p", {})
        await node.until_ready("p")
        assert groups.create.call_args.args[2] == 50


async def test_pods_are_removed_only_by_a_list_with_the_newest_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    versions, respond = [], FakeApi._list

    async def record(api: FakeApi, request: Any, plural: str, namespace: str) -> Any:
        if plural == "pods" and "watch" not in request.query:
            versions.append(request.query.get("resourceVersion"))
        return await respond(api, request, plural, namespace)

    monkeypatch.setattr(FakeApi, "_list", record)
    async with TestNode(tmp_path, "hollow"):
        assert versions == [None]


async def test_docker_passes_on_output_that_quotes_its_own_error() -> None:
    pieces = [b"log: ", streams.EXEC_FAILED_PREFIX, b"more"]

    async def output(terminal: bool) -> AsyncIterator[tuple[int, bytes]]:
        for piece in pieces:
            yield 1, piece

    opened = {name: AsyncMock(headers={"streamtype": name}) for name in ("error", "stdout")}
    session = Mock(opened=AsyncMock(**{"get.side_effect": opened.values()}))
    process = streams.Process(Mock(output=output), AsyncMock(), AsyncMock(return_value=0))
    await streams.run_command(set(opened), False, AsyncMock(return_value=process), session)
    assert [call.args[0] for call in opened["stdout"].write.await_args_list] == pieces
