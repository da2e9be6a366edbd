"""Goal: the CRI client sends the right requests, and understands containerd 1 and 2. Method: a scripted gRPC server."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.pods.podspec import POD_UID
from knarr.agent.runtime import (
    Container,
    ContainerSpec,
    ContainerState,
    ContainerStats,
    ExecResult,
    Filesystem,
    HandlerFeatures,
    Image,
    ImagePullError,
    Limits,
    RuntimeCallError,
    Sandbox,
    SandboxSpec,
    containerd_pulls,
    cri,
)
from knarr.agent.runtime._cri import cri_pb2 as pb
from knarr.agent.runtime.pull_watch import Progress, PullStalled
from knarr.containerd.api import task_events_pb2

from tests.unit.agent.runtime.fake_cri import Failure, serving

POD = SandboxSpec("p", "ns", "u", 1, runtime_handler="kata")
GONE = Failure("NOT_FOUND", "gone")
BROKEN = Failure("INTERNAL", "broken")
SNAPSHOTS = "/var/io.containerd.snapshotter.v1.overlayfs"


@pytest.fixture
async def server(tmp_path_factory, monkeypatch):
    async with serving(tmp_path_factory.mktemp("c")) as fake:
        fake.flush = Mock()
        fake.remove_hidden = Mock()
        monkeypatch.setattr(cri, "flush_images", fake.flush)
        monkeypatch.setattr(cri.netns, "remove_hidden", fake.remove_hidden)
        filesystem = {"fs_id": {"mountpoint": SNAPSHOTS}, "used_bytes": {"value": 5}, "inodes_used": {"value": 6}}
        fake.responses["ImageFsInfo"] = {"image_filesystems": [filesystem]}
        yield fake


@pytest.fixture
async def runtime(server):
    made = cri.CriRuntime(server.endpoint, lambda: ["a", "b"])
    yield made
    await made.close()


def describe(server, version, settings=None, name="containerd", **status):
    server.responses["Version"] = {"runtime_name": name, "runtime_version": version}
    server.responses["Status"] = {"info": {"config": json.dumps(settings or {})}, **status}


@pytest.mark.parametrize(
    ("settings", "driver"),
    [
        ({}, "cgroupfs"),
        ({"systemdCgroup": True}, "systemd"),
        ({"containerd": {"defaultRuntimeName": "r", "runtimes": {"r": {"options": {"SystemdCgroup": 1}}}}}, "systemd"),
        ({"containerd": {"defaultRuntimeName": "x", "runtimes": {"r": {"options": {"SystemdCgroup": 1}}}}}, "cgroupfs"),
    ],
)
async def test_containerd_1_tells_its_features_in_its_settings(server, runtime, settings, driver):
    describe(server, "v1.6.20", settings | {"enableSelinux": False})
    info = await runtime.info()
    assert (info.ready, info.network_ready, info.message, info.cgroup_driver) == (True, True, "", driver)
    assert not (info.cdi or info.selinux or info.recursive_readonly or info.strict_groups)


@pytest.mark.parametrize(("name", "version", "own"), [("containerd", "2.1", ""), ("cri-o", "1.33", "kata")])
async def test_newer_runtimes_report_their_features(server, runtime, name, version, own):
    features = {"recursive_read_only_mounts": True, "user_namespaces": True}
    handlers = [{"name": each, "features": features if each == own else {}} for each in ("", "kata")]
    describe(server, version, name=name, runtime_handlers=handlers, features={"supplemental_groups_policy": True})
    server.responses["RuntimeConfig"] = BROKEN
    with pytest.raises(RuntimeCallError, match="code = Internal desc = broken"):
        await runtime.info()
    server.responses["RuntimeConfig"] = {"linux": {"cgroup_driver": pb.SYSTEMD}}
    await runtime.info()
    server.responses["RuntimeConfig"] = BROKEN  # It is asked once.
    info = await runtime.info()
    assert (info.cgroup_driver, info.cdi, info.selinux, info.strict_groups) == ("systemd", True, True, True)
    assert info.recursive_readonly == (own == "")
    assert info.handler_features[own] == HandlerFeatures(recursive_readonly=True, user_namespaces=True)


async def test_only_failing_conditions_explain_themselves(server, runtime):
    for failing in ("RuntimeReady", "NetworkReady"):
        kinds = "RuntimeReady", "NetworkReady"
        conditions = [{"type": kind, "status": kind != failing, "message": kind} for kind in kinds]
        describe(server, "2.1", status={"conditions": conditions})
        info = await runtime.info()
        assert [info.ready, info.network_ready, info.message] == [*(kind != failing for kind in kinds), failing]


async def test_a_sandbox_is_started_and_read_back(server, runtime):
    metadata = {"name": "p", "namespace": "ns", "uid": "u", "attempt": 1}
    record = {"id": "s", "metadata": metadata, "created_at": 7, "labels": {"a": "b"}, "runtime_handler": "kata"}
    network = {"ip": "10.1.0.2", "additional_ips": [{"ip": "fd00::2"}, {}]}
    server.responses["RunPodSandbox"] = {"pod_sandbox_id": "s"}
    server.responses["PodSandboxStatus"] = {"status": {**record, "network": network}}
    server.responses["ListPodSandbox"] = {"items": [{**record, "state": pb.SANDBOX_NOTREADY}]}
    assert await runtime.run_sandbox(POD) == "s"
    assert server.requests["RunPodSandbox"][0].runtime_handler == "kata"
    expected = Sandbox("s", "p", "ns", "u", 1, True, 7, ("10.1.0.2", "fd00::2"), {"a": "b"}, runtime_handler="kata")
    assert await runtime.sandbox("s") == expected
    assert await runtime.sandboxes({"a": "b"}) == [replace(expected, ready=False, ips=())]
    assert server.requests["ListPodSandbox"][0].filter.label_selector == {"a": "b"}


async def test_a_list_that_is_too_large_is_read_pod_by_pod(server, runtime):
    def respond(request):
        uid = request.filter.label_selector.get(POD_UID)
        return {"items": [{"id": uid}]} if uid in ("a", "b") else Failure("RESOURCE_EXHAUSTED", "too large")

    server.responses["ListPodSandbox"] = respond
    assert [each.id for each in await runtime.sandboxes()] == ["a", "b"]
    without_pods = cri.CriRuntime(server.endpoint)
    for call in (runtime.sandboxes({POD_UID: "huge"}), without_pods.sandboxes()):
        with pytest.raises(RuntimeCallError, match="too large"):
            await call
    await without_pods.close()
    server.responses["ListPodSandbox"] = lambda request: {} if request.filter.label_selector else BROKEN
    with pytest.raises(RuntimeCallError, match="broken"):
        await runtime.sandboxes()


async def test_changes_reach_the_runtime_and_only_removals_ignore_what_is_gone(server, runtime):
    removals = {
        "StopPodSandbox": lambda: runtime.stop_sandbox("x"),
        "RemovePodSandbox": lambda: runtime.remove_sandbox("x"),
        "StopContainer": lambda: runtime.stop_container("x", 12),
        "RemoveContainer": lambda: runtime.remove_container("x"),
    }
    others = {
        "StartContainer": lambda: runtime.start_container("x"),
        "UpdateContainerResources": lambda: runtime.update_container("x", Limits(memory=64)),
        "ReopenContainerLog": lambda: runtime.reopen_log("x"),
        "RemoveImage": lambda: runtime.remove_image("x"),
    }
    for method, call in removals.items():
        server.responses[method] = GONE
        await call()
    for method, call in (removals | others).items():
        server.responses[method] = BROKEN if method in removals else GONE
        with pytest.raises(RuntimeCallError) as caught:
            await call()
        assert (caught.value.not_found, '"x"' in str(server.requests[method][0])) == (method in others, True)
    assert server.requests["StopContainer"][0].timeout == 12
    assert server.requests["UpdateContainerResources"][0].linux.memory_limit_in_bytes == 64
    assert not server.remove_hidden.called


async def test_a_hidden_network_namespace_is_freed_so_that_its_sandbox_stops(server, runtime, monkeypatch):
    monkeypatch.setattr(cri.netns, "hidden_file_in", lambda text: "/netns/x" if "broken" in text else "")
    server.responses["StopPodSandbox"] = lambda _: {} if server.remove_hidden.called else BROKEN
    await runtime.stop_sandbox("s")
    server.remove_hidden.assert_called_once_with("/netns/x")
    assert len(server.requests["StopPodSandbox"]) == 2


async def test_a_container_is_created_and_read_back(server, runtime):
    server.responses["CreateContainer"] = {"container_id": "c"}
    assert await runtime.create_container("s", ContainerSpec("app", 2, "sha256:a", image_name="web"), POD) == "c"
    config = server.requests["CreateContainer"][0].config
    record = {"id": "c", "metadata": config.metadata, "annotations": config.annotations, "image_ref": "sha256:a"}
    record |= {"state": pb.CONTAINER_EXITED, "created_at": 1, "image": {"image": "other:1"}}
    details = {"started_at": 2, "finished_at": 3, "exit_code": 137, "reason": "OOMKilled", "log_path": "/l"}
    user = {"linux": {"uid": 1, "gid": 2, "supplemental_groups": [3]}}
    server.responses["ListContainers"] = {"containers": [{**record, "pod_sandbox_id": "s"}]}
    listed = Container("c", "s", "app", 2, ContainerState.EXITED, 1, "other:1", "sha256:a")
    assert await runtime.containers() == [listed]
    for reported, expected in ((user, (1, 2, (3,))), ({}, None)):
        server.responses["ContainerStatus"] = {"status": {**record, **details, "user": reported}}
        inspected = replace(listed, sandbox_id="", image="docker.io/library/web:latest", user=expected, **details)
        assert await runtime.container("c") == inspected


async def test_a_container_shows_the_digest_of_its_own_repository(server, runtime):
    own, second, foreign = "r.io/web@sha256:1", "r.io/web@sha256:2", "r.io/secret@sha256:3"
    cases = [
        ("r.io/web:1", foreign, own),
        (second, own, second),
        ("r.io/web:1", second, second),
        ("r.io/new:1", foreign, "sha256:a"),
        ("", foreign, foreign),
        ("r.io/web:1", "sha256:b", "sha256:b"),
    ]
    server.responses["ImageStatus"] = {"image": {"id": "sha256:a", "repo_digests": [foreign, own, second]}}
    for requested, reported, expected in cases:
        status = {"image_ref": reported, "annotations": {cri.IMAGE_ANNOTATION: requested}}
        server.responses["ContainerStatus"] = {"status": status}
        assert (await runtime.container("c")).image_ref == expected
    server.responses["ImageStatus"] = {"image": {}}
    server.responses["ContainerStatus"] = {"status": {**status, "image_ref": foreign}}
    assert (await runtime.container("c")).image_ref == foreign


async def test_streams_commands_and_usage(server, runtime):
    server.responses |= {method: {"url": method} for method in ("Exec", "Attach", "PortForward")}
    streams = {"tty": True, "stdin": True, "stdout": True, "stderr": False}
    assert await runtime.exec_url("c", ["sh"], **streams) == "Exec"
    assert await runtime.attach_url("c", **streams) == "Attach"
    assert await runtime.port_forward_url("s", [80]) == "PortForward"
    assert server.requests["Exec"] == [pb.ExecRequest(container_id="c", cmd=["sh"], **streams)]
    assert server.requests["Attach"] == [pb.AttachRequest(container_id="c", **streams)]
    server.responses["ExecSync"] = {"exit_code": 3, "stdout": b"out"}
    assert await runtime.exec_sync("c", ["hook"], 0) == ExecResult(3, b"out", b"")
    for container, timeout in (("/", 0), ("in a virtual machine", 30)):  # Every cgroup's path has a slash.
        assert await runtime.exec_sync(container, ["probe"], 30) == ExecResult(3, b"out", b"")
        assert server.requests["ExecSync"][-1].timeout == timeout
    server.responses["ExecSync"] = []
    with pytest.raises(RuntimeCallError, match="sent no response"):
        await runtime.exec_sync("c", ["hook"], 0)
    usage = {
        "attributes": {"id": "c"},
        "cpu": {"timestamp": 1, "usage_core_nano_seconds": {"value": 2}, "usage_nano_cores": {"value": 6}},
        "memory": {"working_set_bytes": {"value": 3}, "rss_bytes": {"value": 4}},
        "writable_layer": {"used_bytes": {"value": 5}, "inodes_used": {"value": 7}},
    }
    server.responses["ListContainerStats"] = {"stats": [usage]}
    assert await runtime.stats() == [ContainerStats("c", 1, 2, 3, 4, 5, 6, writable_inodes=7)]


async def test_images_and_their_filesystem(server, runtime):
    images = [{"id": "a", "uid": {}, "size": 3, "repo_tags": ["t"], "pinned": True}, {"id": "b", "username": "www"}]
    server.responses["ListImages"] = {"images": images}
    assert await runtime.images() == [Image("a", ("t",), size=3, uid=0, pinned=True), Image("b", username="www")]
    assert await runtime.image_filesystem() == Filesystem(SNAPSHOTS, 5, 6)
    server.responses["ImageFsInfo"] = {}
    await runtime.flush_images()
    assert not server.flush.called


async def test_only_a_new_image_is_flushed_to_disk(server, runtime):
    server.responses["PullImage"] = {"image_ref": "sha256:new"}
    for before, flushes in (({}, 1), ({"image": {"id": "sha256:old"}}, 2), ({"image": {"id": "sha256:new"}}, 2)):
        server.responses["ImageStatus"] = before
        assert await runtime.pull_image("r.io/web", None, POD) == "sha256:new"
        assert [call.args for call in server.flush.call_args_list] == [(SNAPSHOTS,)] * flushes
    assert not server.requests["PullImage"][0].HasField("auth")


async def test_a_login_names_its_registry_and_a_failed_pull_its_cause(server, runtime, monkeypatch):
    server.responses |= {"ImageStatus": {}, "PullImage": BROKEN}
    with pytest.raises(ImagePullError, match="broken"):
        await runtime.pull_image("r.io/web", {"username": "u"}, POD)
    auth = server.requests["PullImage"][0].auth
    assert (auth.username, auth.server_address) == ("u", "https://r.io")
    monkeypatch.setattr(runtime, "image", AsyncMock(side_effect=PullStalled("stalled")))
    with pytest.raises(PullStalled):
        await runtime.pull_image("r.io/web", None, POD)


async def test_the_progress_of_a_pull_is_told_apart_from_that_of_others(server, runtime, monkeypatch):
    def manifest(repositories, *digests):
        children = {f"{containerd_pulls.CHILD_LABEL}l.{digest}": digest for digest in digests}
        return {"labels": {f"{containerd_pulls.SOURCE_LABEL}r.io": repositories, **children}}

    async def progress():
        pulled = AsyncMock()
        monkeypatch.setattr(cri, "watch_pull", lambda pull, read, _: pull.close() or pulled(read))
        await runtime.pull_image("r.io/web:1", None, POD)
        return await pulled.call_args.args[0]()

    monkeypatch.setattr(containerd_pulls, "time", Mock(time_ns=lambda: 100 * 10**9))
    server.responses["ImageStatus"] = {}
    assert await progress() == Progress(is_unpacking=None), "this runtime is not containerd"
    downloads = [{"ref": f"layer-{name}", "offset": 1} for name in ("own", "shared", "foreign")]
    layers = [{"name": name, "created_at": {"seconds": 99}} for name in ("extract-old", "extract-gone", "container")]
    server.responses |= {
        "Content.ListStatuses": {"statuses": downloads},
        "Content.List": [{"info": [manifest("x,web", "own", "shared"), manifest("web2", "shared", "foreign")]}],
        "Snapshots.List": [{"info": layers}],
        "Snapshots.Usage": lambda request: GONE if "gone" in request.key else {"size": 8, "inodes": 2},
    }
    assert await progress() == Progress(({"own": 1, "shared": 1}, {("extract-old", 8, 2)}), {"foreign": 1}, False)
    assert server.requests["Snapshots.List"][0].snapshotter == "overlayfs"
    for statuses, created, is_unpacking in ((downloads, 100, False), ([], 99, False), ([], 100, True)):
        server.responses["Content.ListStatuses"] = {"statuses": statuses}
        layers[0]["created_at"]["seconds"] = created
        assert (await progress()).is_unpacking is is_unpacking
    server.responses["Content.ListStatuses"] = BROKEN
    with pytest.raises(RuntimeCallError, match="broken"):
        await progress()


async def test_exits_come_from_containerd_or_else_from_the_cri(server, runtime):
    async def exits():
        return [each async for each in runtime.events()]

    assert await exits() == []
    kinds = {"stopped": pb.CONTAINER_STOPPED_EVENT, "started": pb.CONTAINER_STARTED_EVENT}
    server.responses["GetContainerEvents"] = [{"container_id": k, "container_event_type": v} for k, v in kinds.items()]
    assert await exits() == ["stopped"]
    ended = [task_events_pb2.TaskExit(container_id=c, id=task) for c, task in (("a", "a"), ("b", "probe"), ("c", ""))]
    server.responses["Events.Subscribe"] = [{"event": {"value": each.SerializeToString()}} for each in ended]
    assert await exits() == ["a", "c"]
    for method in ("Events.Subscribe", "GetContainerEvents"):
        server.responses = {method: BROKEN}
        with pytest.raises(RuntimeCallError, match="broken"):
            await exits()


def test_cdi_devices_are_also_named_in_an_annotation():
    config = cri.container_config(ContainerSpec("c", 0, "i", cdi_devices=("a.b/c=0", "a.b/c=1")))
    assert [each.name for each in config.CDI_devices] == ["a.b/c=0", "a.b/c=1"]
    assert config.annotations["cdi.k8s.io/knarr_devices"] == "a.b/c=0,a.b/c=1"
