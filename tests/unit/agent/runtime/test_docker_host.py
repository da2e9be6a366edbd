"""Goal: what the Docker runtime does beside the Engine works: CNI plugins, progress and files. Method: shell scripts as
plugins."""

import json
from dataclasses import replace
from unittest.mock import Mock

import pytest
from knarr.agent.runtime import ContainerSpec, Mount, PortMapping, RuntimeCallError, SandboxSpec, Security, disk
from knarr.agent.runtime.docker import convert, engine, pulls
from knarr.agent.runtime.docker.plugins import Plugins
from knarr.agent.runtime.docker.unified import apply_unified
from knarr.agent.runtime.pull_watch import Progress

POD = SandboxSpec("p", "ns", "u", 0, ports=(PortMapping("UDP", 53, 5353),))
RESULT = {"ips": [{"address": "10.1.0.2/24"}]}


class Cni:
    def __init__(self, root):
        self.root = root
        self.plugins = Plugins(str(root), root, root / "results")
        chain = [{"type": "bridge"}, {"type": "extra", "capabilities": {"portMappings": True, "bandwidth": True}}]
        (root / "10-net.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "net", "plugins": chain}))
        for name in ("loopback", "bridge", "extra"):
            self.install(name, f"echo '{json.dumps(RESULT)}'")

    def install(self, name, ending):
        record = f'read -r input; echo "$CNI_COMMAND {name} $CNI_NETNS|$input" >> {self.root}/calls'
        (self.root / name).write_text(f"#!/bin/sh\n{record}\n{ending}\n")
        (self.root / name).chmod(0o755)

    def calls(self):
        lines = (line.split("|") for line in (self.root / "calls").read_text().splitlines())
        return {call.strip(): json.loads(config) for call, config in lines}


async def test_plugins_are_chained_and_undone_in_reverse(tmp_path):
    cni = Cni(tmp_path)
    await cni.plugins.add("s", replace(POD, annotations={"kubernetes.io/egress-bandwidth": "1M"}), "/ns")
    assert (cni.plugins.configured(), cni.plugins.connected(), cni.plugins.addresses("s")) == (
        True,
        {"s"},
        ("10.1.0.2",),
    )
    for namespace in ("/ns", "/again"):
        await cni.plugins.remove("s", namespace)
    calls = cni.calls()
    assert list(calls) == ["ADD loopback /ns", "ADD bridge /ns", "ADD extra /ns", "DEL extra /ns", "DEL bridge /ns"]
    assert calls["ADD bridge /ns"] == {"type": "bridge", "cniVersion": "1.0.0", "name": "net"}
    assert calls["ADD extra /ns"]["prevResult"] == calls["DEL bridge /ns"]["prevResult"] == RESULT
    assert calls["ADD extra /ns"]["runtimeConfig"] == {
        "portMappings": [{"hostPort": 5353, "containerPort": 53, "protocol": "udp", "hostIP": ""}],
        "bandwidth": {"egressRate": 10**6, "egressBurst": 2**32 - 1},
    }
    assert (cni.plugins.connected(), cni.plugins.addresses("s")) == (set(), ())


@pytest.mark.parametrize(
    ("ending", "message"),
    [
        ("""echo '{"msg": "full", "details": "really"}'; exit 1""", "CNI plugin bridge failed: full really"),
        ("echo crashed >&2; exit 2", "CNI plugin bridge failed: crashed"),
        ("echo text", "CNI plugin bridge printed no valid result"),
    ],
)
async def test_a_failed_plugin_is_named_and_the_others_can_clean_up(tmp_path, ending, message):
    cni = Cni(tmp_path)
    cni.install("bridge", ending)
    with pytest.raises(RuntimeCallError, match=message):
        await cni.plugins.add("s", POD, "/ns")
    (tmp_path / "bridge").unlink()
    (tmp_path / "results/s.json").write_text("")  # as after a power cut
    await cni.plugins.remove("s", "")
    assert list(cni.calls())[-1] == "DEL extra" and not cni.plugins.connected()


async def test_what_is_missing_for_a_network_is_named(tmp_path):
    cni = Cni(tmp_path)
    with pytest.raises(RuntimeCallError, match="ingress-bandwidth is not a quantity"):
        await cni.plugins.add("s", replace(POD, annotations={"kubernetes.io/ingress-bandwidth": "fast"}), "/ns")
    for name, message in (("loopback", "cannot run the CNI plugin"), ("10-net.conflist", "cni config uninitialized")):
        (tmp_path / name).unlink()
        with pytest.raises(RuntimeCallError, match=message):
            await cni.plugins.add("s", POD, "/ns")


async def test_a_pull_advances_only_when_a_layer_changes(monkeypatch):
    def layer(name, status, current=None):
        return {"id": name, "status": status, "progressDetail": {"current": current}}

    script = [
        ({"status": "Pulling from web"}, Progress(0, 0, False)),
        (layer("a", "Downloading", 1), Progress(1, 0, False)),
        (layer("a", "Downloading", 1), Progress(1, 0, False)),
        (layer("b", "Extracting"), Progress(2, 0, True)),
        (layer("b", "Pull complete"), Progress(3, 0, False)),
        (layer("a", "Download complete"), Progress(4, 0, True)),
    ]
    readers = []
    observed = []

    async def lines(*_):
        for line, _ in script:
            yield line
            observed.append(await readers[0]())

    monkeypatch.setattr(pulls, "watch_pull", lambda pull, read, _: readers.append(read) or pull)
    all_pulls = pulls.Pulls(Mock(lines=lines))
    await all_pulls.run("web", None)
    assert observed == [progress for _, progress in script]
    await all_pulls.run("other", None)
    assert observed[-1] == Progress(4, 4, True)


def test_images_are_in_containerds_root_only_with_its_image_store(tmp_path, monkeypatch):
    monkeypatch.setattr(engine, "CONTAINERD_CONFIG", tmp_path / "config.toml")
    info = {"DockerRootDir": "/docker", "Containerd": {"Address": str(tmp_path / "containerd.sock")}}
    with_store = info | {"DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}
    (tmp_path / "config.toml").write_text(f'root = "{tmp_path}"')
    assert (engine.image_directory(info), engine.image_directory(with_store)) == ("/docker", str(tmp_path))
    (tmp_path / "containerd.toml").write_text(f'root = "{tmp_path}/missing"')
    assert engine.image_directory(with_store) == "/docker"


def test_the_filesystem_of_images_is_flushed_and_a_failure_is_only_logged(tmp_path, monkeypatch):
    syncfs = Mock(side_effect=[0, -1])
    monkeypatch.setattr(disk, "ctypes", Mock(CDLL=lambda *_, **__: Mock(syncfs=syncfs), get_errno=lambda: 5))
    monkeypatch.setattr(disk, "log", log := Mock())
    for directory, warnings in ((tmp_path, 0), (tmp_path, 1), (tmp_path / "missing", 2)):
        disk.flush_images(str(directory))
        assert log.warning.call_count == warnings


def test_a_setting_that_the_cgroup_rejects_is_named(tmp_path):
    (tmp_path / "proc/7").mkdir(parents=True)
    (tmp_path / "proc/7/cgroup").write_text("0::/docker-abc.scope\n")
    apply_unified("abc", 7, {"memory.high": "1"}, tmp_path)  # The container has ended.
    (tmp_path / "sys/fs/cgroup/docker-abc.scope/memory.high").mkdir(parents=True)
    with pytest.raises(RuntimeCallError, match=r"cannot set memory\.high"):
        apply_unified("abc", 7, {"memory.high": "1"}, tmp_path)


def test_a_seccomp_profile_is_inlined_and_what_docker_cannot_do_is_rejected(tmp_path):
    def options(**fields):
        document = convert.container_document("s", ContainerSpec("c", 0, "i", **fields), POD, "", convert.Machine())
        return document["HostConfig"]["SecurityOpt"]

    (tmp_path / "profile").write_text("{}")
    assert options(security=Security(seccomp=f"Localhost:{tmp_path}/profile")) == ["seccomp={}"]
    for fields, message in (
        ({"security": Security(seccomp=f"Localhost:{tmp_path}/missing")}, "cannot read the seccomp profile"),
        ({"security": Security(supplemental_groups_strict=True)}, "Strict"),
        ({"mounts": (Mount("/a", "/a"), Mount("/b", "/b", recursive_readonly=True))}, "recursiveReadOnly"),
        ({"mounts": (Mount("/a:b", "/a", selinux_relabel=True),)}, "contain a colon"),
    ):
        with pytest.raises(RuntimeCallError, match=message):
            options(**fields)
