"""Goal: Docker behaves like a CRI runtime, and what is not knarr's stays. Method: the runtime against a fake Engine."""

import asyncio
import base64
import json
import os
import socket
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import (
    ContainerSpec,
    ContainerState,
    ExecResult,
    ImagePullError,
    Limits,
    Mount,
    Namespaces,
    RuntimeCallError,
    SandboxSpec,
)
from knarr.agent.runtime.docker import engine as engine_module
from knarr.agent.runtime.docker import runtime as runtime_module
from knarr.agent.runtime.docker.convert import Machine
from knarr.agent.runtime.docker.engine import Engine
from knarr.agent.runtime.docker.runtime import DockerRuntime
from knarr.agent.runtime.pull_watch import PullStalled

from tests.support.polling import until
from tests.unit.agent.runtime.fake_docker import CREATED_NS, Refusal, frame, refusal, serving
from tests.unit.agent.runtime.spdy_client import FIN, SpdyClient

POD = SandboxSpec("p", "ns", "u", 1, labels={"app": "a"}, annotations={"note": "n"}, cgroup_parent="/a.slice/b.slice")
WEB = "docker.io/library/web:1"


class Network:
    """Stands in for the CNI plugins."""

    def __init__(self):
        self.namespaces = {}
        self.removed = []
        self.error = None

    def configured(self):
        return self.error is None

    async def add(self, sandbox_id, _spec, namespace):
        if self.error:
            raise self.error
        self.namespaces[sandbox_id] = namespace

    async def remove(self, sandbox_id, namespace):
        if self.namespaces.pop(sandbox_id, None):
            self.removed.append((sandbox_id, namespace))

    def addresses(self, sandbox_id):
        return ("10.1.0.2",) if sandbox_id in self.namespaces else ()

    def connected(self):
        return set(self.namespaces)


@pytest.fixture
async def docker(tmp_path_factory, monkeypatch):
    async with serving(tmp_path_factory.mktemp("d")) as fake:
        fake.network = Network()
        fake.mirrors = []
        fake.unified = Mock()
        fake.flush = Mock()
        monkeypatch.setattr(runtime_module, "apply_unified", fake.unified)
        monkeypatch.setattr(runtime_module, "EXIT_CODE_SECONDS", (0, 0, 0))
        monkeypatch.setattr(engine_module, "flush_images", fake.flush)
        fake.engine = Engine(f"unix://{fake.root}/docker.sock")
        yield fake


@pytest.fixture
async def runtime(docker):
    made = DockerRuntime(
        docker.engine, docker.network, "pause", docker.root / "state", lambda _: docker.mirrors, Machine()
    )
    yield made
    await made.close()


@pytest.fixture
async def running(runtime):
    """The id of a running container."""
    return await start(runtime, await runtime.run_sandbox(POD))


async def start(runtime, sandbox, name="c"):
    container = await runtime.create_container(sandbox, ContainerSpec(name, 0, "sha256:a", image_name="web:1"), POD)
    await runtime.start_container(container)
    return container


async def test_features_are_read_again_only_after_an_upgrade(docker, runtime):
    info = await runtime.info()
    assert (info.version, info.cgroup_driver, info.cdi, info.selinux) == ("28.0", "cgroupfs", False, False)
    docker.info |= {"CgroupDriver": "systemd", "CDISpecDirs": ["/cdi"], "SecurityOptions": ["name=selinux"]}
    assert await runtime.info() == info
    await runtime.sandboxes()
    assert (docker.last("GET /containers/json").prefix, docker.last("GET /info").prefix) == ("/v1.41", "")
    docker.version = {"Version": "29.0", "ApiVersion": "1.52", "MinAPIVersion": "1.44"}
    docker.network.error = RuntimeCallError("none")
    info = await runtime.info()
    assert (info.version, info.cgroup_driver, info.cdi, info.selinux) == ("29.0", "systemd", True, True)
    assert (info.network_ready, info.message) == (False, "cni config uninitialized")
    await runtime.sandboxes()
    assert docker.last("GET /containers/json").prefix == "/v1.44"


async def test_a_sandbox_gets_its_network_and_its_resolver(docker, runtime):
    docker.info["CgroupDriver"] = "systemd"
    dns = {"dns_servers": ("10.0.0.10",), "dns_searches": ("a", "b"), "dns_options": ("ndots:5",)}
    identity = await runtime.run_sandbox(replace(POD, **dns))
    assert (docker.root / "resolv.conf").read_text() == "nameserver 10.0.0.10\nsearch a b\noptions ndots:5\n"
    assert docker.network.namespaces == {identity: "/proc/4242/ns/net"}
    assert docker.containers[identity]["Config"]["HostConfig"]["CgroupParent"] == "b.slice"
    sandbox = await runtime.sandbox(identity)
    assert (sandbox.ready, sandbox.ips, sandbox.created_at, sandbox.attempt) == (True, ("10.1.0.2",), CREATED_NS, 1)
    assert (sandbox.labels, sandbox.annotations) == (POD.labels, POD.annotations)
    assert await runtime.sandboxes({"app": "a"}) == [replace(sandbox, ips=(), created_at=7 * 10**9)]
    assert await runtime.sandboxes({"app": "other"}) == []


async def test_a_sandbox_in_the_hosts_network_is_not_connected(docker, runtime):
    await runtime.run_sandbox(replace(POD, namespaces=Namespaces(host_network=True)))
    assert not docker.network.namespaces and not (docker.root / "resolv.conf").exists()


async def test_a_sandbox_that_gets_no_network_is_removed(docker, runtime):
    docker.network.error = RuntimeCallError("no addresses")
    with pytest.raises(RuntimeCallError, match="no addresses"):
        await runtime.run_sandbox(POD)
    assert not docker.containers


async def test_the_address_of_a_pruned_sandbox_is_freed_for_the_next(docker, runtime):
    pruned, kept = [await runtime.run_sandbox(replace(POD, uid=uid)) for uid in "ab"]
    del docker.containers[pruned]
    assert set(docker.network.namespaces) == {pruned, kept}
    newest = await runtime.run_sandbox(POD)
    assert (set(docker.network.namespaces), docker.network.removed) == ({kept, newest}, [(pruned, "")])


async def test_a_name_in_use_is_reported_as_containerd_does(docker, runtime):
    first = await runtime.run_sandbox(POD)
    with pytest.raises(RuntimeCallError, match=f'name "k8s_POD_p_ns_u_1" is reserved for "{first}"'):
        await runtime.run_sandbox(POD)
    docker.scripted["POST /containers/create"] = refusal(500, "no space left")
    with pytest.raises(RuntimeCallError, match="no space left"):
        await runtime.run_sandbox(POD)


async def test_a_sandbox_stops_after_its_containers_and_takes_only_those_along(docker, runtime):
    sandbox, other = [await runtime.run_sandbox(replace(POD, uid=uid)) for uid in "ab"]
    member = await start(runtime, sandbox)
    stranger = await start(runtime, other, "d")
    await runtime.stop_sandbox(sandbox)
    assert docker.changes()[-2:] == [f"POST /containers/{member}/stop", f"POST /containers/{sandbox}/kill"]
    assert docker.network.removed == [(sandbox, "/proc/4242/ns/net")]
    assert [each.ready for each in await runtime.sandboxes()] == [False, True]
    with pytest.raises(RuntimeCallError, match=f"sandbox {sandbox} is not running"):
        await start(runtime, sandbox, "late")
    with pytest.raises(RuntimeCallError, match=f"sandbox {sandbox} is not running"):
        await runtime.port_forward_url(sandbox, [80])
    for _ in range(2):
        await runtime.remove_sandbox(sandbox)
    assert set(docker.containers) == {other, stranger}
    assert docker.changes().count(f"DELETE /containers/{sandbox}") == 1
    await runtime.remove_sandbox(other)
    assert not docker.containers and not docker.network.namespaces


async def test_a_container_is_read_back_with_its_log_and_its_settings(docker, runtime):
    pod = replace(POD, log_directory=str(docker.root / "logs"))
    docker.add_image("sha256:a", WEB, RepoDigests=["other@sha256:1", "web@sha256:2"])
    (docker.root / "file").touch()
    mounts = Mount("/a", str(docker.root / "new/directory")), Mount("/b", str(docker.root / "file"))
    limits = Limits(memory=64, unified={"memory.oom.group": "1"})
    spec = ContainerSpec("c", 2, "sha256:a", image_name="web:1", log_path="c/2.log", mounts=mounts, limits=limits)
    identity = await runtime.create_container(await runtime.run_sandbox(pod), spec, pod)
    assert (docker.root / "new/directory").is_dir()
    link = docker.root / "logs/c/2.log"
    assert (await runtime.container(identity)).state is ContainerState.CREATED
    for _ in range(2):
        await runtime.start_container(identity)
        assert os.readlink(link) == f"/docker/{identity}.log"
        link.unlink()
        link.touch()
    docker.unified.assert_called_with(identity, 4242, limits.unified)
    link.unlink()
    docker.images.clear()  # Its names are cached.
    container = await runtime.container(identity)
    assert link.is_symlink(), "a missing link is made again"
    assert (container.state, container.image_ref, container.attempt) == (ContainerState.RUNNING, "web@sha256:2", 2)
    assert [(each.id, each.name, each.created_at) for each in await runtime.containers()] == [
        (identity, "c", 7 * 10**9)
    ]
    await runtime.stop_container(identity, 12)
    assert docker.last(f"POST /containers/{identity}/stop").query == {"t": "12"}
    assert (await runtime.container(identity)).reason == "Completed"


async def test_an_update_reaches_docker_and_the_cgroup(docker, runtime, running):
    await runtime.update_container(running, Limits(memory=64))
    assert docker.last(f"POST /containers/{running}/update").body == {"Memory": 64, "MemorySwap": 64}
    assert not docker.unified.called
    await runtime.update_container(running, Limits(unified={"a": "1"}))
    docker.unified.assert_called_once_with(running, 4242, {"a": "1"})


async def test_the_containers_of_others_are_left_alone(docker, runtime):
    foreign = docker.add_container("postgres", {"Image": "i", "Labels": None})
    streams = dict.fromkeys(("tty", "stdin", "stdout", "stderr"), False)
    calls = [call(foreign) for call in (runtime.remove_container, runtime.stop_sandbox, runtime.reopen_log)]
    for call in (*calls, runtime.exec_url(foreign, ["sh"], **streams), runtime.attach_url(foreign, **streams)):
        with pytest.raises(RuntimeCallError, match="is not one of knarr's"):
            await call
    assert not docker.changes()


async def test_only_a_container_that_is_gone_counts_as_stopped(docker, runtime, running):
    await runtime.stop_container("gone", 1)
    with pytest.raises(RuntimeCallError) as caught:
        await runtime.container("gone")
    assert caught.value.not_found
    docker.scripted[f"DELETE /containers/{running}"] = refusal(409, "removal is already in progress")
    await runtime.remove_container(running)
    for request in (f"DELETE /containers/{running}", f"GET /containers/{running}/json"):
        docker.scripted[request] = refusal(500, request)
        with pytest.raises(RuntimeCallError, match=request):
            await runtime.remove_container(running)


@pytest.mark.parametrize(
    "details", [{"total_inactive_file": 30, "total_rss": 50}, {"inactive_file": 30, "anon": 50}], ids=["v1", "v2"]
)
async def test_usage_is_measured_between_two_calls(docker, runtime, running, monkeypatch, details):
    async def measure(seconds, cpu_ns, usage):
        monkeypatch.setattr(runtime_module, "time", Mock(time_ns=lambda: seconds * 10**9))
        docker.scripted[f"GET /containers/{running}/stats"] = {
            "cpu_stats": {"cpu_usage": {"total_usage": cpu_ns}},
            "memory_stats": {"usage": usage, "stats": details},
        }
        return [(each.working_set, each.rss, each.writable, each.nano_cores) for each in await runtime.stats()]

    assert await measure(10, 1000, 100) == [(70, 50, 9, 0)]
    assert await measure(12, 5000, 20) == [(0, 50, 9, 2000)]
    assert await measure(13, 5000, 0) == [], "it has exited"
    docker.scripted[f"GET /containers/{running}/stats"] = refusal(404, "gone")
    assert await runtime.stats() == []
    docker.scripted[f"GET /containers/{running}/stats"] = refusal(500, "broken")
    with pytest.raises(RuntimeCallError, match="broken"):
        await runtime.stats()
    await runtime.stop_container(running, 0)
    assert await runtime.stats() == []


async def test_only_images_that_knarr_pulled_may_be_removed_to_free_the_disk(docker, runtime):
    docker.add_image("sha256:built", "mine:1")
    docker.registry = {WEB: "sha256:web", "mine:1": "sha256:built"}
    assert await runtime.pull_image(WEB, {"username": "u"}, POD) == "sha256:web"
    login = docker.last("POST /images/create").headers["X-Registry-Auth"]
    assert json.loads(base64.urlsafe_b64decode(login)) == {"username": "u"}
    await runtime.pull_image("mine:1", None, POD)
    docker.flush.assert_called_once_with(str(docker.root))
    assert {each.id: each.pinned for each in await runtime.images()} == {"sha256:built": True, "sha256:web": False}
    docker.add_image("sha256:web", "docker.io/library/web:latest")
    for _ in range(2):
        await runtime.remove_image("sha256:web")
    assert list(docker.images) == ["sha256:built"]
    docker.add_image("sha256:web")
    assert (await runtime.image("sha256:web")).pinned, "somebody else has pulled it this time"
    await runtime.remove_image("sha256:web")
    assert await runtime.image("sha256:web") is None
    assert (await runtime.image_filesystem()).mountpoint == str(docker.root)


async def test_a_pull_updates_the_names_of_an_image(docker, runtime, running):
    assert (await runtime.container(running)).image_ref == "sha256:a"
    docker.add_image("sha256:a", RepoDigests=["web@sha256:2"])
    docker.registry[WEB] = "sha256:a"
    await runtime.pull_image(WEB, None, POD)
    assert (await runtime.container(running)).image_ref == "web@sha256:2"
    docker.images.clear()
    await runtime.images()
    assert (await runtime.container(running)).image_ref == "sha256:a"


@pytest.mark.parametrize("was_present", [False, True])
async def test_mirrors_are_tried_in_order_and_leave_no_name_behind(docker, runtime, was_present):
    mirrored = "good.example/library/web:1"
    docker.mirrors += [(name, None) for name in ("docker.io", "broken.example", "good.example", "unused.example")]
    docker.registry[mirrored] = "sha256:web"
    if was_present:
        docker.add_image("sha256:web", mirrored)
    await runtime.pull_image(WEB, None, POD)
    pulled = [each.query["fromImage"] for each in docker.requests if each.name == "POST /images/create"]
    assert pulled == ["broken.example/library/web:1", mirrored]
    assert docker.images["sha256:web"]["RepoTags"] == ([mirrored, WEB] if was_present else [WEB])


async def test_a_failed_pull_says_why(docker, runtime, monkeypatch):
    docker.mirrors.append(("mirror.example", None))
    with pytest.raises(ImagePullError, match="web@sha256:1 is unknown"):
        await runtime.pull_image("web@sha256:1", None, POD)
    assert docker.changes() == ["POST /images/create"], "no mirror is asked for a digest"
    docker.mirrors.clear()
    docker.scripted["POST /images/create"] = b""
    with pytest.raises(ImagePullError, match="but does not have it"):
        await runtime.pull_image(WEB, None, POD)
    monkeypatch.setattr(runtime_module.Pulls, "run", AsyncMock(side_effect=PullStalled("stalled")))
    with pytest.raises(PullStalled):
        await runtime.pull_image(WEB, None, POD)


async def test_the_end_of_the_events_is_an_error(docker, runtime):
    docker.scripted["GET /events"] = b'{"Actor": {"ID": "a"}}\n\n{"Actor": {"ID": "b"}}'
    events = runtime.events()
    assert [await anext(events), await anext(events)] == ["a", "b"]
    with pytest.raises(RuntimeCallError, match="Docker ended its events"):
        await anext(events)


@pytest.mark.parametrize(
    ("body", "message"), [(b'{"message": "no"}', "no"), (b"plain\n", "plain"), (b"[]", "[]"), (b"", "status 500")]
)
async def test_an_error_has_the_engines_text(docker, runtime, body, message):
    docker.scripted["POST /x"] = Refusal(500, body)
    for call in (docker.engine.call("POST", "/x"), docker.engine.hijack("/x")):
        with pytest.raises(RuntimeCallError) as caught:
            await call
        assert (str(caught.value), caught.value.not_found) == (message, False)


async def test_an_engine_that_has_stopped_is_named(docker, runtime):
    await runtime.sandboxes()
    (docker.root / "docker.sock").unlink()
    for call in (runtime.sandboxes(), docker.engine.hijack("/x")):
        with pytest.raises(RuntimeCallError, match=r"cannot reach Docker at .*docker\.sock: .*No such file"):
            await call


async def test_a_command_gives_its_bounded_output_and_its_late_exit_code(docker, runtime, running, monkeypatch):
    monkeypatch.setattr(runtime_module, "OUTPUT_BYTES_MAX", 5)
    docker.output = frame(1, b"abc") + frame(2, b"bad") + frame(1, b"defgh")
    docker.exec_states = [{"Running": on, "ExitCode": code} for on, code in ((True, 0), (False, None), (False, 3))]
    assert await runtime.exec_sync(running, ["check"], 0) == ExecResult(3, b"abcde", b"bad")
    assert docker.last(f"POST /containers/{running}/exec").body["Cmd"] == ["check"]


async def test_a_command_without_an_exit_code_is_an_error(docker, runtime, running):
    docker.exec_states = [{"Running": True, "ExitCode": None}]
    with pytest.raises(RuntimeCallError, match="but it still runs"):
        await runtime.exec_sync(running, ["x"], 0)
    docker.output = frame(1, b"OCI runtime exec failed: no such file\n")
    with pytest.raises(RuntimeCallError, match=r"^OCI runtime exec failed: no such file$"):
        await runtime.exec_sync(running, ["x"], 0)


async def connected(url, *streams):
    client = SpdyClient()
    assert await client.connect(url) == 101
    for name in ("error", *streams):
        client.open(name)
    return client


async def test_exec_carries_three_streams_and_the_exit_code(docker, runtime, running):
    docker.output = frame(2, b"warning") + frame(1, b"OCI runtime exec failed: is only text here. ")
    docker.exec_states = [{"Running": False, "ExitCode": 7}]
    url = await runtime.exec_url(running, ["cat"], tty=False, stdin=True, stdout=True, stderr=True)
    client = await connected(url, "stdin", "stdout", "stderr")
    client.send("stdin", b"in")
    client.send("stdin", b"put", FIN)
    await client.read_to_the_end()
    assert client.received["stdout"].endswith(b"here. input") and client.received["stderr"] == b"warning"
    assert json.loads(client.received["error"])["details"]["causes"] == [{"reason": "ExitCode", "message": "7"}]
    assert await client.connect(url) == 404, "a URL works once"
    client.close()


async def test_a_terminal_has_one_output_and_follows_the_window(docker, runtime, running):
    url = await runtime.exec_url(running, ["sh"], tty=True, stdin=True, stdout=True, stderr=True)
    client = await connected(url, "stdin", "stdout", "resize")
    client.send("resize", b'broken\n{"Width": 80, "Height": 24}\n')
    await until(lambda: "POST /exec/e/resize" in docker.changes())
    assert docker.last("POST /exec/e/resize").query == {"w": "80", "h": "24"}
    assert not docker.last(f"POST /containers/{running}/exec").body["AttachStderr"]
    client.send("stdin", b"typed", FIN)
    await client.read_to_the_end()
    assert (client.received["stdout"], json.loads(client.received["error"])["status"]) == (b"typed", "Success")


@pytest.mark.parametrize("tty", [False, True])
async def test_attach_asks_for_the_wanted_streams_only(docker, runtime, running, tty):
    docker.output = b"text" if tty else frame(1, b"text")
    url = await runtime.attach_url(running, tty=tty, stdin=False, stdout=True, stderr=tty)
    client = await connected(url, "stdout", *["resize"] * tty)
    await client.read_to_the_end()
    assert docker.last(f"POST /containers/{running}/attach").query == {"stream": "1", "stdout": "1"}
    assert (client.received["stdout"], json.loads(client.received["error"])["status"]) == (b"text", "Success")


@pytest.mark.parametrize("is_refused", [False, True])
async def test_a_command_that_cannot_start_is_reported_to_the_client(docker, runtime, running, is_refused):
    docker.output = frame(1, b"OCI runtime exec failed: ") + frame(1, b"no such file\n")
    if is_refused:
        docker.scripted["POST /exec/e/start"] = refusal(409, "OCI runtime exec failed: no such file")
    url = await runtime.exec_url(running, ["x"], tty=False, stdin=False, stdout=True, stderr=False)
    client = await connected(url, "stdout")
    await client.read_to_the_end()
    status = json.loads(client.received["error"])
    assert (status["reason"], status["message"]) == ("InternalError", "OCI runtime exec failed: no such file")
    assert not client.received["stdout"]


async def test_an_unknown_protocol_is_refused(runtime, running):
    client = SpdyClient()
    url = await runtime.attach_url(running, tty=False, stdin=False, stdout=True, stderr=False)
    assert await client.connect(url, "v1.channel.k8s.io") == 403
    client.close()


async def test_a_port_is_forwarded_from_inside_the_sandbox(runtime, monkeypatch):
    entered = []

    def socket_in_netns(pid, family):
        entered.append((pid, family))
        if family == socket.AF_INET6:
            raise OSError("the sandbox has no IPv6")
        made = socket.socket()
        made.setblocking(False)
        return made

    async def shout(reader, writer):
        writer.write((await reader.read()).upper())
        writer.close()

    monkeypatch.setattr(runtime_module, "_socket_in_netns", socket_in_netns)
    client = SpdyClient()
    await client.connect(await runtime.port_forward_url(await runtime.run_sandbox(POD), []), "portforward.k8s.io")
    async with await asyncio.start_server(shout, "127.0.0.1", 0) as server:
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.1", 0))
            ports = SimpleNamespace(open=server.sockets[0].getsockname()[1], closed=deaf.getsockname()[1])
            for name, port in vars(ports).items():
                for kind in ("error", "data"):
                    client.open(f"{name} {kind}", streamtype=kind, requestid=name, port=str(port))
            client.send("open data", b"hello", FIN)
            await client.read_to_the_end()
    assert (client.received["open data"], client.received["open error"]) == (b"HELLO", b"")
    assert sorted(entered) == [(4242, socket.AF_INET)] * 2 + [(4242, socket.AF_INET6)], "a refused port is tried on ::1"
    assert client.received["closed error"].startswith(f"error forwarding port {ports.closed}: ".encode())
