"""Goal: a node follows the programs and drop-ins on its disk, and is Ready only while it can start pods. Method: the
whole agent with real containers, whose programs are links in a directory of the test."""

import os
import shutil
from pathlib import Path

import pytest
from knarr.agent import AgentConfig, AgentError
from knarr.agent.config import instance_id
from knarr.agent.daemons.containerd import Containerd
from knarr.agent.host.cgroups import ROOT
from knarr.agent.host.paths import CNI_PLUGINS, cni_bin_dir
from knarr.agent.runtime.trial import TrialPod

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until

SLEEP = {"command": ["sleep", "1000"]}
CRI = 'plugins."io.containerd.grpc.v1.cri"'
BROKEN = "echo damaged >&2; exit 1"


def install(path: Path, script: str) -> None:
    scratch = path.with_name("new")
    scratch.write_text(f"#!/bin/sh\n{script}\n")
    scratch.chmod(0o755)
    scratch.replace(path)


@pytest.fixture
def programs(tmp_path, monkeypatch):
    (directory := tmp_path / "bin").mkdir()
    for name in CNI_PLUGINS:
        (directory / name).symlink_to(f"{cni_bin_dir(AgentConfig.cni_bin_dirs)}/{name}")
    (directory / "path").mkdir()
    for name in ("runc", "containerd-shim-runc-v2"):
        (directory / "path" / name).symlink_to(shutil.which(name))
    monkeypatch.setenv("PATH", f"{directory}/path:{os.environ['PATH']}")
    for name in ("runtime_monitor.CHECK", "runtime_monitor.SETTLE", "start_check.CONFIRM"):
        monkeypatch.setattr(f"knarr.agent.node.{name}_SECONDS", 0.2)
    return directory


@pytest.fixture
async def node(tmp_path, programs):
    async with TestNode(tmp_path / "node", cni_bin_dirs=(str(programs),)) as made:
        made.run("old", SLEEP)
        await made.until_ready("old")
        before = made.container("old")["containerID"]
        yield made
        assert (await made.agent.runtime.container(before.partition("://")[2])).state.value == "running"


def has_runtime(node, handler, value="true"):
    return node.api.get("nodes", NODE)["metadata"]["labels"].get(f"runtime.knarr.dev/{handler}") == value


async def until_failing(node, text):
    def check():
        assert text in node.condition("TasksFailing")[1]
        return True

    await until(check)


async def test_a_node_is_not_ready_while_a_program_is_broken(node, programs):
    for path in (programs / "path/runc", programs / "path/containerd-shim-runc-v2", programs / "host-local"):
        real = path.resolve()
        install(path, BROKEN)
        await until(lambda: "cannot start pods" in node.condition("Ready")[1])
        assert node.condition("Ready")[0] == "False"
        await until(lambda: "PodsCannotStart" in str(node.api.get("nodes", NODE)["status"]["conditions"]))
        (programs / "new").symlink_to(real)
        (programs / "new").replace(path)
        await until(lambda: node.condition("Ready")[0] == "True")
    await node.until_sandboxes("old")
    await node.until_only_addresses_of("old")


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_bad_pod_leaves_the_node_ready_and_a_lost_sandbox_image_comes_back(tmp_path, monkeypatch, runtime):
    results, run = [], TrialPod.run

    async def record(trial):
        results.append(await run(trial))
        return results[-1]

    monkeypatch.setattr("knarr.agent.node.start_check.TRUST_SECONDS", 0)
    async with TestNode(tmp_path, runtime) as node:
        monkeypatch.setattr(TrialPod, "run", record)
        await node.agent.runtime.remove_image(node.config.sandbox_image)
        node.agent.runtime_monitor.gate.on_failed_start()
        await until(lambda: results)
        assert results == [""]
        node.run("bad", {"command": ["/no/such/program"]}, restartPolicy="Never")
        await until(lambda: len(results) > 1)
        assert set(results) == {""} and node.condition("Ready")[0] == "True"
        await until(lambda: not list(ROOT.glob(f"*/knarr*{instance_id(node.config)}?trial*")))


async def test_containerd_restarts_for_a_new_program_unless_that_is_broken(node, programs):
    real, running = shutil.which("containerd"), Containerd(node.config).running
    before = running()
    install(programs / "path/containerd", BROKEN)
    await until_failing(node, "is not restarted: damaged")
    assert running() == before
    install(programs / "path/containerd", f'exec {real} "$@"')
    await until(lambda: not before.alive())
    node.run("new", SLEEP)
    await node.until_ready("new")
    assert "FailedCreatePodSandBox" not in str(node.api.events("new"))


async def test_a_restart_with_a_broken_runc_keeps_the_containers(node, programs):
    runc, containerd = programs / "path/runc", Containerd(node.config)
    real, before = runc.resolve(), containerd.running()
    install(runc, BROKEN)
    await node.stop_agent()
    await containerd.start()
    assert containerd.running() == before
    await containerd.stop()
    with pytest.raises(AgentError, match="runc does not run"):
        await Containerd(node.config).start()
    install(runc, f'exec {real} "$@"')
    await node.start_agent()


async def test_runtimes_that_are_installed_later_run_pods(node, programs):
    # crun 1.8 rejects a host with both cgroup versions, so hide the second one from it.
    hidden = f'umount /sys/fs/cgroup/unified 2>/dev/null; exec {shutil.which("crun")} "$@"'
    install(programs / "path/crun", f"exec unshare -m --propagation slave sh -c '{hidden}' sh \"$@\"")
    install(programs / "path/nvidia-container-runtime", BROKEN)
    await until(lambda: has_runtime(node, "nvidia", "false"))
    install(programs / "path/nvidia-container-runtime", 'exec runc "$@"')
    await until(lambda: has_runtime(node, "nvidia"))
    for name, state_file in (("crun", "status"), ("nvidia", "state.json")):
        node.api.put("runtimeclasses", {"metadata": {"name": name}, "handler": name}, "")
        node.run(name, SLEEP, runtimeClassName=name)
        await until(lambda name=name: node.ready(name) or "FailedCreatePodSandBox" in str(node.api.events(name)))
        assert has_runtime(node, name) == bool(node.ready(name))
        if not node.ready(name):  # Debian 12's crun is too old for containerd 2.
            assert "unknown version specified" in str(node.api.events(name))
            assert name == "crun" and not (await node.agent.runtime.info()).version.startswith("1.6")
            continue
        container = node.container(name)["containerID"].partition("://")[2]
        assert (Containerd(node.config).dir / "runc" / name / "k8s.io" / container / state_file).exists()
    # A restart would now cost the pod its containers.
    (programs / "path/nvidia-container-runtime").rename(programs / "away")
    await until_failing(node, "containerd is not restarted")
    await until(lambda: not has_runtime(node, "nvidia"))
    (programs / "away").rename(programs / "path/nvidia-container-runtime")
    await until(lambda: node.condition("TasksFailing")[0] == "False")


async def test_a_wrong_drop_in_is_reported_and_its_last_good_text_stays(node):
    (directory := node.config.data_dir / "containerd.d").mkdir()
    good = f'[{CRI}.containerd.runtimes.mine]\nruntime_type = "io.containerd.runc.v2"\n'
    (directory / "a.toml").write_text(good + "typo = true")
    await until_failing(node, "runtimes.mine.typo")
    for text, problem in (
        ("[", "a.toml is not applied"),
        (f'[{CRI}.containerd]\ndefault_runtime_name = "absent"', "no corresponding runtime"),
        (f'[{CRI}.containerd.runtimes.runc.options]\nBinaryName = "false"', "no pod starts with it"),
    ):
        (directory / "a.toml").write_text(text)
        await until_failing(node, problem)
        assert problem in str(Containerd(node.config).validate_drop_ins())
        await until(lambda: has_runtime(node, "mine") and node.condition("Ready")[0] == "True")
    await node.stop_agent()
    await node.start_agent()
    node.run("new", SLEEP)
    await node.until_ready("new")
    (directory / "a.toml").unlink()
    await until(lambda: not has_runtime(node, "mine") and node.condition("TasksFailing")[0] == "False")
