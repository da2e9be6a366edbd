"""Goal: containerd is started, adopted and restarted without losing containers, and a wrong drop-in costs only itself.
Method: the agent's code runs against a model of containerd, in virtual time."""

import asyncio
import functools
import hashlib
import os
import time
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from knarr.agent.daemons import blocked_commands, containerd, cri_wait, docker, stray_shims
from knarr.agent.daemons.containerd import Containerd
from knarr.agent.errors import AgentError
from knarr.agent.host import requirements
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.docker.engine import EngineTooOld
from knarr.kits.deadline import Deadline
from knarr.kits.tasks import TaskHealth, supervise

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.agent.daemons.containerd_model import ContainerdModel

OWN = "data/agent/containerd"
CRI = 'plugins."io.containerd.grpc.v1.cri".containerd'


@pytest.fixture
def model(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", "@none")
    monkeypatch.setattr(cri_wait, "Deadline", functools.partial(Deadline, clock=lambda: time.monotonic()))
    made = ContainerdModel(tmp_path, monkeypatch)
    yield made
    assert not made.clients


async def started(model):
    """As a new agent does."""
    made = Containerd(model.config)
    await made.start()
    return made


def drop_in(model, **texts):
    for name, text in texts.items():
        model.write(f"data/containerd.d/{name}.toml", text=text)


@on_jumping_clock
async def test_containerd_is_adopted_until_its_program_changes_and_leaves_no_files_when_it_stops(model):
    pid_file = model.directory / OWN / "containerd.pid"
    await started(model)
    assert pid_file.read_text() == "0 0\n" and (model.images, model.flushes) == ([model.config.sandbox_image], 1)
    pid_file.unlink()
    adopted = await started(model)
    assert len(model.daemons) == len(model.images) == 1 and pid_file.exists() and not model.trials
    assert adopted.configuration.inputs() == adopted.configuration.applied_inputs
    model.write("bin/containerd", text="newer")
    assert adopted.configuration.inputs() != adopted.configuration.applied_inputs
    await started(model)
    assert model.daemon is model.daemons[1]
    await adopted.stop()
    assert model.daemon is None and not pid_file.exists() and not adopted.socket.exists()


@pytest.mark.parametrize("program", ["runc", "containerd"])
@on_jumping_clock
async def test_a_missing_program_prevents_a_start_but_not_an_adoption(model, program):
    await started(model)
    (model.directory / "bin" / program).unlink()
    adopted = await started(model)
    assert adopted.configuration.problems[0].startswith("containerd is not restarted: ") and len(model.daemons) == 1
    shim = model.add_shim("pod")
    await adopted.stop_if_restartable()
    assert model.daemon is not None
    shim.signal(9)
    await adopted.stop_if_restartable()
    assert model.daemon is None
    with pytest.raises(AgentError, match=f"{program} is not installed"):
        await started(model)


@on_jumping_clock
async def test_containerd_does_not_start_without_the_runtime_of_running_containers(model):
    model.write("bin/crun")
    drop_in(model, default=f'[{CRI}]\ndefault_runtime_name = "crun"')
    first = await started(model)
    model.write(f"{OWN}/runc/crun/k8s.io/container")
    (model.directory / "bin/crun").unlink()
    assert "crun does not run" in (await started(model)).configuration.problems[0]
    await first.stop()
    with pytest.raises(AgentError, match="containerd needs it to find the running containers"):
        await started(model)
    (model.directory / "data/containerd.d/default.toml").unlink()
    await Containerd(model.config).start(keep_pods=False)
    assert model.daemon is not None


@on_jumping_clock
async def test_containerd_is_restarted_after_it_ends_but_not_after_a_stop(model):
    made, health = await started(model), TaskHealth()
    async with settled(supervise("agent", made.supervise, health=health)) as task:
        model.write("bin/containerd", text="newer")
        await made.start()
        await settle()
        assert not health.failures, "a planned restart"
        model.daemon.signal(9)
        await settle()
        assert health.failures["containerd"].reason.startswith("containerd ended; its log is")
        await asyncio.sleep(0.5)
        assert model.daemon is model.daemons[2] and not health.failures
        await made.stop()
        await settle()
        assert task.done()
    await made.supervise()
    assert model.daemon is None


@pytest.mark.parametrize("survivor", ["", "containerd", "shim", "mount", "same boot"])
@on_jumping_clock
async def test_state_and_cgroup_driver_change_only_when_no_pod_can_be_running(model, survivor):
    first = await started(model)
    model.write(f"{OWN}/state/task", "systemd/unit")
    if survivor != "containerd":
        await first.stop()
    if survivor == "shim":
        model.add_shim("pod")
    model.mounts = ["rootfs"] * (survivor == "mount")
    model.boot = "first" if survivor == "same boot" else "second"
    made = await started(model)
    is_idle = survivor in ("", "same boot")
    assert (model.directory / OWN / "state/task").exists() == bool(survivor)
    assert ("SystemdCgroup = true" in model.daemon.config) == is_idle
    assert await made.try_handler("crun") == "" and model.trials == [("systemd" if is_idle else "cgroupfs", "crun")]
    await started(model)
    assert ("SystemdCgroup = true" in model.daemon.config) == is_idle


@pytest.mark.parametrize(
    ("text", "problem", "shows_at_once"),
    [
        ("[", "Invalid initial character", True),
        ('root = "/elsewhere"', "remove root: knarr sets it", True),
        ("unparsable = 1", "it is unparsable", True),
        ("fatal = 1", "containerd does not start with it: its log is", False),
        ("podless = 1", "no pod starts with it: it is podless", False),
        (
            f'[{CRI}.runtimes.runc.options]\nBinaryName = "youki"',
            "no pod starts with it: youki is not installed",
            False,
        ),
    ],
)
@on_jumping_clock
async def test_a_wrong_drop_in_keeps_its_accepted_text_and_the_others_apply(model, text, problem, shows_at_once):
    drop_in(model, a="before = 1")
    made = await started(model)
    drop_in(model, a=text, b="second = 1")
    assert bool(Containerd(model.config).validate_drop_ins()) == shows_at_once
    await made.start()
    (reported,) = made.configuration.problems
    assert reported.startswith(f"containerd.d/a.toml is not applied: {problem}")
    assert "before = 1" in model.daemon.config and "second = 1" in model.daemon.config
    assert made.validate_drop_ins() == [reported]
    (model.directory / "data/containerd.d/a.toml").unlink()
    await made.start()
    assert "before" not in model.daemon.config and not made.configuration.problems


@on_jumping_clock
async def test_an_accepted_drop_in_is_dropped_once_it_stops_working(model):
    model.write("youki")
    drop_in(model, a=f'[{CRI}.runtimes.runc.options]\nBinaryName = "{model.directory}/youki"', b="unknown = 1")
    made = await started(model)
    assert made.configuration.problems == ["containerd.d/b.toml: this containerd ignores unknown"]
    (model.directory / "youki").unlink()
    assert made.configuration.inputs() != made.configuration.applied_inputs
    await made.start()
    assert "youki" not in model.daemon.config and "unknown" in model.daemon.config


@pytest.mark.parametrize("failure", ["the cgroups are broken", "no space left on device"])
@on_jumping_clock
async def test_a_drop_in_is_not_blamed_if_no_pod_starts_anyway(model, failure):
    model.pod_failure = failure
    kata = f'[{CRI}]\ndefault_runtime_name = "vm"\n[{CRI}.runtimes.vm]\nruntime_type = "io.containerd.vm.v2"'
    model.write("bin/containerd-shim-vm-v2")
    drop_in(model, vm=kata)
    assert not (await started(model)).configuration.problems and "vm.v2" in model.daemon.config
    assert model.trials[0] == ("cgroupfs", "runc") and (len(model.trials) == 1) == ("space" in failure)


@pytest.mark.parametrize(
    ("fault", "text", "problem", "seconds"),
    [
        ("cri_failure", "Unimplemented", "does not serve CRI v1", 0),
        ("cri_failure", "slow", "does not respond: slow", cri_wait.STALL_SECONDS),
        ("load_failure", "disk full", "cannot import .*: disk full", 0),
    ],
)
@on_jumping_clock
async def test_a_containerd_that_cannot_serve_is_stopped(model, fault, text, problem, seconds):
    setattr(model, fault, text)
    began = time.monotonic()
    with pytest.raises(AgentError, match=problem):
        await started(model)
    assert model.daemon is None and 0 <= time.monotonic() - began - seconds <= 1


@on_jumping_clock
async def test_the_wait_for_a_runtime_ends_soon_after_it_answers_or_dies(model):
    await started(model)
    model.cri_failure = "starting"
    asyncio.get_running_loop().call_later(0.1, setattr, model, "cri_failure", "")
    async with asyncio.timeout(0.2):
        await cri_wait.wait_for_cri("")
        (process := model.daemon).signal(9)
        with pytest.raises(AgentError, match="connection refused"):
            await cri_wait.wait_for_cri("", process)


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        ("/ overlay", "native"),
        ("/ ext4,/data overlay", "native"),
        ("/data/d ext4,/ overlay", "overlayfs"),
        ("/ ext4,/dat overlay", "overlayfs"),
    ],
)
def test_layers_are_copied_only_on_an_overlay(model, mounts, expected):
    model.write("proc/self/mounts", text="".join(f"none {each} rw\n" for each in mounts.split(",")))
    assert containerd.snapshotter(SimpleNamespace(resolve=lambda: "/data/d")) == expected
    assert ("unpack_config" in Containerd(model.config).render()) == ("/ overlay" in mounts)


def test_oom_scores_are_lowered_only_with_the_capability_in_the_hosts_namespace(model, monkeypatch):
    for mask, expected in (("0ffffff", False), ("1000000", True)):
        model.write("proc/self/status", text=f"CapPrm:\t1ffffff\nCapEff:\t{mask}\n")
        assert containerd.may_lower_oom_score() == expected
    assert docker.oom_score_min() == -1000
    monkeypatch.setattr(containerd, "is_in_user_namespace", lambda: True)
    assert not containerd.may_lower_oom_score()


@on_jumping_clock
async def test_a_stray_shim_goes_with_its_files_unless_it_has_a_container(model, monkeypatch):
    names = ("stray", "sandbox", "container", "parent", "../odd", "stuck")
    shims = {name: model.add_shim(name) for name in names}
    shims["stuck"].signal = lambda _: None
    others = [model.add_shim("moby", namespace="moby"), model.add_shim("ctr", program="ctr")]
    made, unmounted = Containerd(model.config), []
    tasks = f"{OWN}/state/io.containerd.runtime.v2.task"
    model.write(*(f"{tasks}/k8s.io/{name}/file" for name in names))
    model.write("shims/" + hashlib.sha256(f"{made.socket}/k8s.io/stray".encode()).hexdigest())

    async def containers():
        yield SimpleNamespace(container=SimpleNamespace(id="container"))

    model.containers = SimpleNamespace(list_stream=containers)
    model.sandboxes = lambda: asyncio.sleep(0, [SimpleNamespace(id="sandbox")])
    children = {"/proc/1/stat": ["S", shims["parent"].pid], "/proc/2/stat": ["Z", shims["stray"].pid]}
    edges = {"CriRuntime": containerd.CriRuntime, "Client": containerd.Client, "stat_fields": children.get}
    edges |= {"os": SimpleNamespace(listdir=lambda _: "123"), "unmount_below": unmounted.append}
    for name, fake in edges.items():
        monkeypatch.setattr(stray_shims, name, fake)
    sweeper = stray_shims.StrayShims(made, time.monotonic)
    for _ in range(2):
        assert all(each.alive() for each in shims.values())
        await sweeper.sweep()
        await asyncio.sleep(stray_shims.STRAY_SECONDS)
    assert [name for name, shim in shims.items() if not shim.alive()] == ["stray", "../odd"]
    assert all(each.alive() for each in others) and not os.listdir(model.directory / "shims")
    assert sorted(os.listdir(model.directory / tasks / "k8s.io")) == ["container", "parent", "sandbox", "stuck"]
    assert [each.name for each in unmounted] == ["stray", "stray"] and (model.directory / tasks / "odd").exists()


@on_jumping_clock
async def test_only_a_command_that_is_blocked_on_an_abandoned_pipe_is_killed(tmp_path, monkeypatch):
    io = tmp_path / "state/io.containerd.grpc.v1.cri/containers/main/io/1"
    io.mkdir(parents=True)
    killed, descriptors = [], []
    commands = ["blocked", "read", "quiet", "main", "redirected"]
    for pid, command in enumerate(commands):
        os.mkfifo(fifo := io / f"{command}-stdout")
        descriptors.append(os.open(fifo, os.O_RDWR | os.O_NONBLOCK))
        if command != "quiet":
            os.write(descriptors[-1], bytes(1 << 21))
        (tmp_path / f"proc/{pid}/fd").mkdir(parents=True)
        (tmp_path / f"proc/{pid}/fd/1").symlink_to(tmp_path / "missing" if command == "redirected" else fifo)
    (tmp_path / "proc/99/fd").mkdir(parents=True)
    (tmp_path / "proc/99/fd/7").symlink_to(io / "read-stdout")
    tasks = SimpleNamespace(
        get=lambda exec_id, **_: asyncio.sleep(
            0, SimpleNamespace(process=SimpleNamespace(pid=commands.index(exec_id)))
        ),
        kill=lambda exec_id, **_: asyncio.sleep(0, killed.append(exec_id)),
    )
    monkeypatch.setattr(blocked_commands, "Client", lambda *_: nullcontext(SimpleNamespace(tasks=tasks)))
    monkeypatch.setattr(blocked_commands, "Path", lambda path: tmp_path / path[1:])
    try:
        for process in (None, SimpleNamespace(pid=98), SimpleNamespace(pid=99)):
            daemon = SimpleNamespace(dir=tmp_path, endpoint="", running=lambda process=process: process)
            await blocked_commands.end_blocked_commands(daemon)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
    assert killed == ["blocked"]


@pytest.fixture
def engine(model, monkeypatch):
    """The model also stands for Docker's Engine, runtime and store."""
    model.failures, model.calls = [], []

    async def call(method, path, query=None):
        model.calls.append((method, path, query))
        if model.failures:
            text = model.failures.pop()
            raise EngineTooOld(text) if text == "too old" else RuntimeCallError(text)
        return [{"Id": "c1"}]

    model.call = call
    for name in ("DockerRuntime", "DockerStore"):
        monkeypatch.setattr(docker, name, lambda engine, *_: engine)
    monkeypatch.setattr(docker, "Engine", containerd.CriRuntime)
    monkeypatch.setattr(docker, "BOOT_SECONDS", 1)
    return model


@pytest.mark.parametrize(
    ("failures", "problem"),
    [
        (["refused"] * 3, ""),
        (["refused"] * 9, "no Docker Engine responds on .*: refused"),
        (["too old"], "install a newer"),
    ],
)
@on_jumping_clock
async def test_docker_is_waited_for_and_gets_the_sandbox_image_once(engine, failures, problem):
    engine.failures = list(failures)
    with pytest.raises(AgentError, match=problem) if problem else nullcontext():
        for _ in range(2):
            await (await docker.start(engine.config, SimpleNamespace(mirrors=None, mirrored_path=None))).close()
    assert engine.images == ([] if problem else [engine.config.sandbox_image])


def test_only_the_docker_containers_of_a_deleted_node_are_removed(engine, monkeypatch):
    for exists in (False, True):
        monkeypatch.setattr(docker, "is_socket", lambda _, exists=exists: exists)
        docker.remove_orphaned_containers("node1")
    listed, removed = engine.calls
    assert listed[2]["filters"]["label"][1].endswith("=node1") and removed[:2] == ("DELETE", "/containers/c1")
    engine.failures = ["too old"]
    with pytest.raises(AgentError, match="too old"):
        requirements.require_docker("")
