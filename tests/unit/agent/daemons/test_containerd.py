"""Goal: containerd starts with the settings that containers need. Method: a substitute program that records how it
was started; the sandbox image is unpacked."""

import hashlib
import io
import json
import os
import signal
import subprocess
import sys
import tarfile
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from knarr._core import PAUSE
from knarr.agent import AgentConfig
from knarr.agent.daemons.containerd import Containerd, pause_archive
from knarr.agent.daemons.log_filter import LogFilter
from knarr.agent.daemons.stray_shims import STRAY_SECONDS, StrayShims
from knarr.agent.runtime import RuntimeCallError

from tests.support.polling import DEADLINE_SECONDS, eventually


def script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def output_as_containerd(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """Start a shell command in containerd's place, from an agent with the umask of `knarr up --detach`."""
    told = tmp_path / "told"
    fake = script(tmp_path / "containerd", f"{command} > {told}.new && mv {told}.new {told}; exec sleep 60")
    script(tmp_path / "runc", "")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    config = AgentConfig(
        kubeconfig=tmp_path / "none", node_name="n", node_ip="127.0.0.1", data_dir=tmp_path / "d", bind="127.0.0.1"
    )
    before = os.umask(0o077)
    try:
        containerd = Containerd(config, str(fake))
        containerd._spawn()
    finally:
        os.umask(before)
    assert containerd._process is not None
    try:
        eventually(lambda: told.exists() and told.read_text())
    finally:
        os.kill(containerd._process.pid, signal.SIGKILL)
    return told.read_text().strip()


def test_a_container_s_root_is_open_whatever_mask_the_agent_has(tmp_path, monkeypatch):
    """containerd creates each container's / with the mask that it inherits."""
    assert output_as_containerd("umask", tmp_path, monkeypatch) == "0022"


@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="the kernel has no huge pages")
def test_containers_may_use_huge_pages_although_the_agent_does_not(tmp_path, monkeypatch):
    assert output_as_containerd("grep THP_enabled /proc/self/status", tmp_path, monkeypatch) == "THP_enabled:\t1"
    assert "THP_enabled:\t0" in Path("/proc/self/status").read_text()


def test_a_containerd_is_found_whose_starter_was_killed_before_it_noted_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake = script(tmp_path / "containerd", "sleep 60; exit")
    script(tmp_path / "runc", "")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    config = AgentConfig(
        kubeconfig=tmp_path / "none", node_name="n", node_ip="127.0.0.1", data_dir=tmp_path / "d", bind="127.0.0.1"
    )
    monkeypatch.setattr("knarr.agent.daemons.containerd.write_atomic", lambda *_: None)
    containerd = Containerd(config, str(fake))
    assert containerd.running() is None
    containerd._spawn()
    assert containerd._process is not None
    try:
        assert Containerd(config).running() == containerd._process
    finally:
        os.killpg(containerd._process.pid, signal.SIGKILL)
        containerd._process.reap()


def test_the_sandbox_s_image_is_the_pause_program_alone(tmp_path: Path) -> None:
    out = tmp_path / "pause.tar"
    pause_archive("knarr.dev/pause:1").write(out)
    with tarfile.open(out) as tar:
        blobs = {m.name: (tar.extractfile(m) or io.BytesIO()).read() for m in tar.getmembers()}
    (entry,) = json.loads(blobs["index.json"])["manifests"]
    assert entry["annotations"]["io.containerd.image.name"] == "knarr.dev/pause:1"

    def blob(descriptor: dict[str, str]) -> bytes:
        return blobs["blobs/sha256/" + descriptor["digest"].removeprefix("sha256:")]

    manifest = json.loads(blob(entry))
    assert json.loads(blob(manifest["config"]))["config"]["Entrypoint"] == ["/pause"]
    (layer,) = manifest["layers"]
    with tarfile.open(fileobj=io.BytesIO(blob(layer))) as tar:
        (member,) = tar.getmembers()
        assert (member.name, member.mode & 0o111) == ("pause", 0o111)
        program = tar.extractfile(member)
        assert program is not None and program.read() == PAUSE
    assert PAUSE.startswith(b"\x7fELF")


def test_shims_that_containerd_forgot_are_ended_with_their_sockets_and_no_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def config(name: str) -> AgentConfig:
        return AgentConfig(kubeconfig=tmp_path, node_name="n", node_ip="127.0.0.1", data_dir=tmp_path / name)

    def shim(of: Containerd) -> subprocess.Popen[bytes]:
        program = ["containerd-shim-runc-v2", "-c", "import time; time.sleep(600)"]
        command = [*program, "-namespace", "k8s.io", "-id", "0123", "-address", str(of.socket)]
        process = subprocess.Popen(command, executable=sys.executable)
        # A newly started program has no command line for a moment.
        eventually(Path(f"/proc/{process.pid}/cmdline").read_bytes, step=0.01)
        return process

    def socket_of(of: Containerd) -> Path:
        return tmp_path / hashlib.sha256(f"{of.socket}/k8s.io/0123".encode()).hexdigest()

    monkeypatch.setattr("knarr.agent.daemons.containerd.SHIM_SOCKETS", tmp_path)
    ours, theirs = Containerd(config("a")), Containerd(config("b"))
    for each in (ours, theirs):
        socket_of(each).touch()
    forgotten, other = shim(ours), shim(theirs)
    try:
        ours.kill_shims()
        assert forgotten.wait(DEADLINE_SECONDS) == -9
        assert other.poll() is None
        assert not socket_of(ours).exists() and socket_of(theirs).exists()
    finally:
        for process in (forgotten, other):
            process.kill()
            process.wait()


async def test_only_a_shim_that_has_long_been_without_its_sandbox_is_stray(tmp_path, monkeypatch):
    def shim(sandbox, namespace="k8s.io", script="read line"):
        program = ["containerd-shim-runc-v2", "-c", script]
        command = [*program, "-namespace", namespace, "-id", sandbox, "-address", str(ours.socket)]
        process = subprocess.Popen(command, executable="/bin/sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        eventually(Path(f"/proc/{process.pid}/cmdline").read_bytes, step=0.01)
        (bundles / sandbox / "rootfs").mkdir(parents=True)
        return process

    monkeypatch.setattr("knarr.agent.daemons.containerd.SHIM_SOCKETS", tmp_path)
    ours = Containerd(AgentConfig(kubeconfig=tmp_path, node_name="n", node_ip="127.0.0.1", data_dir=tmp_path))
    bundles = ours.dir / "state" / "io.containerd.runtime.v2.task" / "k8s.io"
    stray, others = (
        shim("stray"),
        [shim("known"), shim("foreign", "mine"), shim("busy", script="sh -c 'echo; read a'; :")],
    )
    shims = StrayShims(ours, clock := Mock())
    shims._known_ids = AsyncMock(side_effect=[{"known"}, RuntimeCallError("down"), *[{"known"}] * 3])
    try:
        others[-1].stdout.readline()
        for clock.return_value in (0, 1, STRAY_SECONDS + 1, STRAY_SECONDS + 2):
            await shims.sweep()
        assert stray.poll() is None
        clock.return_value = 3 * STRAY_SECONDS
        await shims.sweep()
        assert stray.poll() == -signal.SIGKILL and [each.poll() for each in others] == [None] * 3
        assert sorted(path.name for path in bundles.iterdir()) == ["busy", "foreign", "known"]
    finally:
        for process in (stray, *others):
            process.communicate()


async def test_processes_are_searched_for_shims_only_after_a_change_of_the_bundles_or_a_long_time(tmp_path):
    bundles = tmp_path / "state" / "io.containerd.runtime.v2.task" / "k8s.io"
    containerd = Mock(dir=tmp_path, shims=Mock(return_value=[]))
    shims = StrayShims(containerd, clock := Mock(return_value=0))

    async def searches():
        containerd.shims.reset_mock()
        for _ in range(3):
            await shims.sweep()
        return containerd.shims.call_count

    assert [await searches(), await searches()] == [1, 0]
    bundles.mkdir(parents=True)
    os.utime(bundles, (0, 0))
    assert await searches() == 1
    (bundles / "new").mkdir()
    assert await searches() == 1
    clock.return_value = 600
    assert await searches() == 1


def test_the_log_lacks_the_errors_of_the_oci_runtime(tmp_path):
    log_filter = LogFilter(tmp_path / "log")
    with log_filter.start() as output:
        output.write(b'error="OCI runtime create failed: exec: \\"\xff S3CR3T\\": not found"\nlevel=fatal the end\n')
    log_filter.finish()
    lines = (tmp_path / "log").read_text().splitlines()
    assert lines == ['error="OCI runtime create failed (see the Events of the pod)', "level=fatal the end"]
