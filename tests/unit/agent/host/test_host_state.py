"""Goal: the agent reads and changes the host's cgroups, processes and CNI files correctly. Method: temporary
directories stand for /sys, /proc and /run, and no signal is really sent."""

import asyncio
import errno
import os
import shutil
import signal
import socket
import struct
import subprocess
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.agent import AgentConfig
from knarr.agent.errors import AgentError
from knarr.agent.host import (
    cgroups,
    cni,
    cni_plugins,
    freezer,
    programs,
    requirements,
    slices,
    tcp_connections,
)
from knarr.agent.host.cgroups import CgroupCounters, Cgroups
from knarr.agent.host.disk_io import DiskIo, read_machine_io
from knarr.agent.host.freezer import Freezer
from knarr.agent.host.paths import CNI_PLUGINS, COPIES_FILE
from knarr.agent.host.pid_shares import BURST, PERIOD_SECONDS, PidShares
from knarr.agent.runtime import Limits
from knarr.kits.system.paths import short_socket_path
from knarr.network.cni_files import OWN_FILE, TEARDOWN_FILE
from knarr.network.linux.netlink import encode_attribute
from knarr.settings.declarations import Settings

from tests.support.jumping_clock import on_jumping_clock, settled
from tests.unit.network.fakes.host import Replaced


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def listing(root):
    return sorted(str(each.relative_to(root)) for each in root.rglob("*") if each.is_file())


V2 = {
    "pod/cri-c1.scope/memory.current": "900",
    "pod/cri-c1.scope/memory.swap.current": "5",
    "pod/cri-c1.scope/memory.stat": "file 300\ninactive_file 200\n",
    "pod/cri-c1.scope/cpu.stat": "usage_usec 7\nnr_periods 4\nnr_throttled 3\nthrottled_usec 2\n",
    "pod/cri-c1.scope/io.stat": "8:0 rbytes=10 wbytes=20 rios=1 wios=2 8:16\n",
    "pod/cri-c1.scope/cgroup.procs": "77\n",
    "pod/crio-conmon-c1.scope/memory.current": "1",
}
V1 = {
    "memory/pod/cri-c1.scope/memory.usage_in_bytes": "900",
    "memory/pod/cri-c1.scope/memory.stat": "total_cache 300\ntotal_inactive_file 200\ntotal_swap 5\n",
    "memory/pod/cri-c1.scope/cgroup.procs": "77\n",
    "cpu/pod/cri-c1.scope/cpu.stat": "nr_periods 4\nnr_throttled 3\nthrottled_time 2000\n",
    "cpuacct/pod/cri-c1.scope/cpuacct.usage": "7000",
    "blkio/pod/cri-c1.scope/blkio.throttle.io_serviced_recursive": "8:0 Read 1\n8:0 Write 2\nTotal 3\n",
    "blkio/pod/cri-c1.scope/blkio.throttle.io_service_bytes_recursive": "8:0 Read 10\n8:0 Write 20\n",
}


@pytest.mark.parametrize("files", [V1, V2])
def test_both_versions_of_cgroups_give_the_same_counters(tmp_path, files):
    write(tmp_path, files)
    groups = Cgroups(tmp_path, files is V2)
    assert groups.counters("/pod/c1") == CgroupCounters(900, 300, 4, 3, 2000, 5, (DiskIo("8:0", 1, 10, 2, 20),))
    assert (groups.working_set("/pod/cri-c1.scope"), groups.cpu_ns("/pod/cri-c1.scope")) == (700, 7000)
    assert groups.members("/pod") == [77] and str(groups.network_directory("/pod/c1")) == "/proc/77/net"
    assert (groups.counters("/pod/ended"), groups.interfaces("/pod/ended")) == (CgroupCounters(), [])


def test_unused_disks_and_the_loopback_link_are_left_out(tmp_path):
    write(tmp_path, {"stats": "8 0 sda 1 0 2 0 0 0 0\n8 1 sdb 0 0 0 0 3 0 4\n7 0 loop0 0 0 0 0 0 0 0\n"})
    assert read_machine_io(tmp_path / "stats") == {
        "/dev/sda": ("8:0", 1, 1024, 0, 0),
        "/dev/sdb": ("8:1", 0, 0, 3, 2048),
    }
    counts = " ".join(map(str, range(16)))
    assert cgroups.interfaces(f"a\nb\n lo: {counts}\n eth0: {counts}\n") == [("eth0", 0, 1, 2, 3, 8, 9, 10, 11)]


def test_version_1_groups_inherit_cpusets_and_get_only_their_controllers_settings(tmp_path):
    write(
        tmp_path, {"cpuset/cpuset.cpus": "0-3", "cpuset/a/cpuset.cpus": "1", "cpuset/a/b/cpuset.cpus": "\n", "file": ""}
    )
    for name in ("cpu,cpuacct", "memory", "freezer"):
        (tmp_path / name).mkdir()
    (tmp_path / "cpu").symlink_to("cpu,cpuacct")
    Cgroups(tmp_path, False).create("/a/b", Limits())
    assert [(tmp_path / f"cpuset/{each}/cpuset.cpus").read_text() for each in ("a", "a/b")] == ["1", "1"]
    assert not listing(tmp_path / "memory") and not os.listdir(tmp_path / "freezer")
    assert (tmp_path / "cpu/a/b/cpu.cfs_quota_us").read_text() == "-1"


@pytest.mark.parametrize(
    ("name", "memory", "fails"), [("memory.max", 1, True), ("memory.max", 0, False), ("cpu.weight", 1, False)]
)
def test_only_a_limit_that_cannot_be_written_is_an_error(tmp_path, name, memory, fails):
    write(tmp_path, {"cgroup.controllers": "cpu memory", f"pod/{name}/obstacle": ""})
    with pytest.raises(OSError, match="could not set") if fails else nullcontext():
        Cgroups.detect(tmp_path).create("/pod", Limits(memory=memory))
    assert (tmp_path / "pod/pids.max").read_text() == "max"


@on_jumping_clock
async def test_all_groups_of_a_node_go_and_their_processes_are_killed_before_systemd_stops_them(tmp_path, monkeypatch):
    steps = []
    pids = {"knarr-1/kubepods/pod": 11, "knarr-1-trial": 12, "knarr1.slice/pod.slice": 13, "knarr1_trial.slice": 14}
    write(tmp_path, {f"{group}/cgroup.procs": str(pid) for group, pid in (pids | {"knarr-2": 15}).items()})

    def kill(pid, number):
        steps.append((pid, number))
        (tmp_path / next(group for group in pids if pids[group] == pid) / "cgroup.procs").unlink()

    monkeypatch.setattr(cgroups, "os", Replaced(os, kill=kill))
    monkeypatch.setattr(slices, "stop", steps.append)
    groups = Cgroups(tmp_path, True)
    groups.remove("/knarr1.slice")
    assert not steps and (tmp_path / "knarr1.slice").exists()
    began = asyncio.get_running_loop().time()
    for _ in range(2):
        groups.remove_node("1")
    killed = [(pid, signal.SIGKILL) for pid in (11, 13, 12, 14)]
    assert steps == [*killed[:2], "knarr1.slice", *killed[2:], "knarr1_trial.slice"]
    assert os.listdir(tmp_path) == ["knarr-2"] and asyncio.get_running_loop().time() == began


def test_slices_are_stopped_only_under_systemd_and_its_errors_are_named(tmp_path, monkeypatch):
    def run(command, **_):
        if command[1] == "stop":
            raise subprocess.TimeoutExpired(command, 120)
        return subprocess.CompletedProcess(command, 1, "", "no bus\n")

    monkeypatch.setattr(slices, "subprocess", Replaced(subprocess, run=run))
    monkeypatch.setattr(slices, "SYSTEMD_DIR", tmp_path)
    slices.stop("a.slice")
    (tmp_path / "system").mkdir()
    with pytest.raises(OSError, match=r"`systemctl stop a\.slice` did not finish within 120 s"):
        slices.stop("a.slice")
    with pytest.raises(OSError, match=r"`systemctl start a\.slice` failed: no bus"):
        slices.start("a.slice", Limits(), None)


@pytest.mark.parametrize("unified", [True, False])
@on_jumping_clock
async def test_pods_are_frozen_inside_the_block_and_thawed_whatever_happens(tmp_path, monkeypatch, unified):
    guard = []

    async def start_guard(*command, **_):
        return SimpleNamespace(
            kill=lambda: guard.append(command[4]), wait=lambda: asyncio.sleep(0, guard.append("reaped"))
        )

    monkeypatch.setattr(freezer, "asyncio", Replaced(asyncio, create_subprocess_exec=start_guard))
    made = Freezer.of(Cgroups(tmp_path / "cgroup", unified))
    with pytest.raises(OSError, match="this kernel has no freezer"):
        await made.freeze([]).__aenter__()
    write(made.root, {"n/pod1/cgroup.events": "frozen 0", f"n/other/{made.control}": made.frozen})
    control, loop = made.root / "n/pod1" / made.control, asyncio.get_running_loop()
    began = loop.time()
    loop.call_later(0.1, write, made.root, {"n/pod1/cgroup.events": "frozen 1"})
    with pytest.raises(KeyError):
        async with made.freeze(["/n/ended", "/n/pod1"]):
            assert control.read_text() == made.frozen and (loop.time() > began + 0.09) == unified
            raise KeyError
    assert control.read_text() == made.thawed and guard == [made.thawed, "reaped"]
    control.write_text(made.frozen)
    made.thaw_pods("/n")
    assert (control.read_text(), (made.root / "n/other" / made.control).read_text()) == (made.thawed, made.frozen)


def test_the_freezer_finds_processes_in_the_containers_of_a_pod(tmp_path):
    write(tmp_path, {"pod1/cgroup.procs": "", "pod1/c/cgroup.procs": "7\n", "pod2/c/cgroup.procs": ""})
    made = Freezer.of(Cgroups(tmp_path, True))
    assert [made.has_processes(path) for path in ("/pod1", "/pod2", "/ended")] == [True, False, False]


@pytest.mark.parametrize("number", [errno.ENODEV, errno.EACCES])
async def test_a_cgroup_that_is_removed_while_its_file_is_open_does_not_fail_a_freeze(tmp_path, monkeypatch, number):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(Path, "write_text", fail)
    with nullcontext() if number == errno.ENODEV else pytest.raises(PermissionError):
        async with Freezer.of(Cgroups(tmp_path, True)).freeze(["/pod1"]):
            pass


@pytest.mark.parametrize(("ended", "frozen"), [("pod1", "pod2"), ("pod2", "pod1")])
def test_a_cgroup_that_vanishes_does_not_keep_other_pods_frozen(tmp_path, monkeypatch, ended, frozen):
    write(tmp_path, {f"{pod}/cgroup.freeze": "1" for pod in (ended, frozen)})
    scandir = os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: scandir(str(path).replace(f"/{ended}", "/gone")))
    Freezer.of(Cgroups(tmp_path, True)).thaw_pods("/")
    assert (tmp_path / frozen / "cgroup.freeze").read_text() == "0"


@on_jumping_clock
async def test_process_limits_follow_new_pods_at_once_and_usage_periodically(tmp_path):
    write(tmp_path, {"cgroup.controllers": "pids"})
    pods = {}
    shares = PidShares(Cgroups.detect(tmp_path), lambda: 8000, 7500, lambda: pods)
    limit = tmp_path / "a/pids.max"
    async with settled(shares.run()):
        pods = {"/a": "shop"}
        await shares.configure_pod("/a", Limits())
        assert int(limit.read_text()) == BURST
        await asyncio.sleep(0.1)
        assert int(limit.read_text()) == 7000
        write(tmp_path, {"a/pids.current": "7900"})
        await asyncio.sleep(PERIOD_SECONDS)
        assert int(limit.read_text()) == 7500
        pods = {}
        await asyncio.sleep(PERIOD_SECONDS)
        await shares.configure_pod("/a", Limits())
        assert int(limit.read_text()) == BURST


def test_only_the_outgoing_connections_of_a_process_count_as_silent(monkeypatch):
    def described(state, port, inode, unread=0, milliseconds=None):
        info = b"" if milliseconds is None else encode_attribute(2, struct.pack("=52xI", milliseconds))
        return 20, struct.pack("=xB2x2s50xI8xI", state, port.to_bytes(2), unread, inode) + info

    def exchange(_kernel, _kind, _flags, request, check_dump):
        if request[0] == socket.AF_INET6:
            return [described(1, 5, 5, unread=1, milliseconds=9000), described(1, 6, 6)]
        own = [described(10, 80, 1), described(1, 80, 2, milliseconds=9000), described(1, 3, 3, milliseconds=1500)]
        return [*own, described(1, 4, 4, milliseconds=9000)]

    files = SimpleNamespace(listdir=lambda _: "12356", readlink=lambda path: f"socket:[{path[-1]}]")
    monkeypatch.setattr(tcp_connections, "os", files)
    monkeypatch.setattr(tcp_connections, "socket", Replaced(socket, socket=lambda *_: nullcontext()))
    monkeypatch.setattr(tcp_connections, "netlink", Replaced(tcp_connections.netlink, exchange=exchange))
    assert tcp_connections.silent_seconds(7) == [1.5, 0.0, 0.0]


def test_a_runtimes_socket_is_required_and_names_its_process(tmp_path):
    with socket.socket(socket.AF_UNIX) as listener, short_socket_path(tmp_path / "cri.sock") as name:
        with pytest.raises(AgentError, match="no container runtime listens"):
            requirements.require_cri(f"unix://{name}")
        listener.bind(name)
        listener.listen()
        assert tcp_connections.listener_pid(requirements.require_cri(f"unix://{name}")) == os.getpid()


def test_root_and_working_programs_are_required(tmp_path, monkeypatch):
    monkeypatch.setattr(requirements, "os", SimpleNamespace(geteuid=[1000, 0].pop))
    requirements.require_root()
    with pytest.raises(AgentError, match="needs root"):
        requirements.require_root()
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(AgentError, match="runc is not installed\nhint: install it"):
        requirements.require_program("runc", "install it")
    for name in programs.RUNC_PROGRAMS:
        write(tmp_path, {name: '#!/bin/sh\n[ "$1" = -v ]\n'})
        (tmp_path / name).chmod(0o755)
    assert requirements.require_program("runc", "") == str(tmp_path / "runc")
    assert programs.require_working_program(programs.RUNC_SHIM) == str(tmp_path / programs.RUNC_SHIM)
    with pytest.raises(AgentError, match="runc does not run"):
        programs.require_working_program("runc")


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.setattr(cni, "STANDARD_DIR", tmp_path / "etc")
    monkeypatch.setattr(cni_plugins, "STANDARD_DIR", tmp_path / "opt")
    return AgentConfig(kubeconfig=tmp_path, node_name="n", node_ip="192.0.2.1", data_dir=tmp_path / "data")


@pytest.mark.parametrize(
    ("host_paths", "disabled", "standard", "is_own"),
    [
        (True, "pod-network", "directory", False),
        (True, "pod-network", "ours", True),
        (True, "pod-network", "missing", True),
        (True, "dns", "directory", True),
        (False, "pod-network", "directory", True),
    ],
)
def test_the_runtime_reads_the_standard_directory_only_for_another_network(
    config, host_paths, disabled, standard, is_own
):
    own = config.cni_dir / "net.d"
    if standard == "ours":
        own.mkdir(parents=True)
        cni.STANDARD_DIR.symlink_to(own)
    elif standard == "directory":
        cni.STANDARD_DIR.mkdir()
    config = replace(config, host_paths=host_paths, settings=Settings(disable=(disabled,)))
    assert cni.conf_dir(config) == (own if is_own else cni.STANDARD_DIR)


def test_pods_can_always_be_stopped_and_only_the_files_of_add_ons_outlive_the_node(config):
    directory = config.cni_dir / "net.d"
    cni.write(directory, ("10.244.0.0/24",), "knarr0", config.cni_dir / "ipam")
    write(config.cni_dir, {cni.CHAINED_FILE: "", "results/pod.json": "", "ipam/lock": ""})
    cni.allow_teardown(config, has_pods=True)
    assert listing(directory) == [OWN_FILE]
    cni.withdraw(config)
    for has_pods in (True, False, True):
        cni.allow_teardown(config, has_pods)
        assert listing(directory) == [TEARDOWN_FILE] * has_pods
    cni.force_teardown(config)
    assert listing(config.cni_dir) == ["ipam/lock", f"net.d/{cni.FORCED_FILE}", f"net.d/{TEARDOWN_FILE}"]
    cni.end_forced_teardown(config)
    assert listing(directory) == [TEARDOWN_FILE]
    write(directory, {"05-calico.conf": ""})
    cni.remove_state(config)
    assert listing(config.cni_dir) == ["net.d/05-calico.conf"]
    (directory / "05-calico.conf").unlink()
    cni.remove_state(config)
    assert not config.cni_dir.exists()


@pytest.mark.parametrize(
    ("host_paths", "searched", "flags", "copies"),
    [
        (True, "opt usr", 0, True),
        (False, "opt usr", 0, False),
        (True, "usr", 0, False),
        (True, "opt usr", os.ST_NOEXEC, False),
    ],
)
def test_plugins_are_copied_only_where_installers_could_replace_them(
    config, tmp_path, monkeypatch, host_paths, searched, flags, copies
):
    write(tmp_path / "usr", dict.fromkeys((*CNI_PLUGINS, ".hidden", "folder/file"), "program") | {"empty": ""})
    write(config.cni_dir / "bin", {COPIES_FILE: "damaged"})
    monkeypatch.setattr(cni_plugins, "os", Replaced(os, statvfs=lambda _: SimpleNamespace(f_flag=flags)))
    config = replace(
        config, host_paths=host_paths, cni_bin_dirs=tuple(str(tmp_path / each) for each in searched.split())
    )
    cni_plugins.install(config)
    assert cni_plugins.directory(config) == str(config.cni_dir / "bin" if copies else tmp_path / "usr")
    assert listing(config.cni_dir / "bin") == [COPIES_FILE, *CNI_PLUGINS] * copies
    shutil.copytree(tmp_path / "usr", tmp_path / "opt")
    cni_plugins.install(config)
    assert cni_plugins.directory(config) == config.cni_bin_dirs[0]
